//! The roles and bindings that every cluster has, from `policies/rbac.yaml` and `policies/controller-roles.yaml`.
//!
//! Source: `plugin/pkg/auth/authorizer/rbac/bootstrappolicy`, `pkg/registry/rbac/reconciliation`.

mod withdrawn;

use super::row;
use futures::{StreamExt, TryStreamExt};
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::{Reason, Status};
use orlop_auth::authz::{GROUP, Rule, missing};
use orlop_registry::Row;
use orlop_rest::controller::ControllerContext;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const FILE: &str = include_str!("../../../../../policies/rbac.yaml");
const CONTROLLER_ROLES: &str = include_str!("../../../../../policies/controller-roles.yaml");
const LABEL: &str = "kubernetes.io/bootstrapping";
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// The number of concurrent writes. They share the store's disk flushes.
const WORKERS: usize = 32;

/// Returns every object in the files, with its resource.
fn objects() -> Result<Vec<(&'static Row, Value)>, Status> {
    let fault = |why: String| Status::internal(format!("policies/rbac.yaml: {why}"));
    let mut all = controller_roles()?;
    for document in orlop_yaml::documents(FILE.as_bytes()) {
        let read = document.and_then(|document| document.to_value());
        all.push(read.map_err(|e| fault(e.to_string()))?.0);
    }

    let mut out = Vec::new();
    for mut object in all {
        let resource = match object.get("kind").and_then(Value::as_str) {
            Some("ClusterRole") => "clusterroles",
            Some("ClusterRoleBinding") => "clusterrolebindings",
            Some("Role") => "roles",
            Some("RoleBinding") => "rolebindings",
            other => return Err(fault(format!("{other:?} is not an RBAC kind"))),
        };
        let meta = metadata::of(&mut object)?;
        let labels = meta.entry("labels").or_insert_with(|| json!({}));
        labels[LABEL] = "rbac-defaults".into();
        meta.insert("annotations".to_owned(), json!({AUTOUPDATE: "true"}));
        out.push((row(GROUP, "v1", resource)?, object));
    }
    fill_aggregated(&mut out);
    Ok(out)
}

/// Returns a ClusterRole and its binding for each ServiceAccount of Kubernetes' controllers.
fn controller_roles() -> Result<Vec<Value>, Status> {
    let accounts: BTreeMap<String, Value> = orlop_yaml::from_str(CONTROLLER_ROLES)
        .map_err(|error| Status::internal(format!("policies/controller-roles.yaml: {error}")))?;

    let mut all = Vec::new();
    for (account, rules) in accounts {
        let name = format!("system:controller:{account}");
        let api_version = format!("{GROUP}/v1");
        all.push(json!({
            "apiVersion": api_version, "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules,
        }));
        all.push(json!({
            "apiVersion": api_version, "kind": "ClusterRoleBinding", "metadata": {"name": name},
            "roleRef": {"kind": "ClusterRole", "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": "kube-system"}],
        }));
    }
    Ok(all)
}

/// Fills in the initial rules of aggregated roles, so that they work from the start. A controller handles later
/// changes.
fn fill_aggregated(objects: &mut [(&'static Row, Value)]) {
    use orlop_apimachinery::selector::Selector;
    let selector = |object: &Value| {
        let selector = object.pointer("/aggregationRule/clusterRoleSelectors/0")?;
        Selector::from_label_selector(selector).ok()
    };
    // `view` is part of `edit`, which is part of `admin`, so three rounds are enough.
    for _ in 0..3 {
        let known: Vec<Value> = objects.iter().map(|(_, o)| o.clone()).collect();
        for (_, object) in objects.iter_mut() {
            let Some(selector) = selector(object) else { continue };
            let name = metadata::text(object, "name").to_owned();
            let parts = known.iter().filter(|o| {
                metadata::text(o, "name") != name
                    && o["kind"] == "ClusterRole"
                    && selector.matches_value(&o["metadata"]["labels"])
            });
            let mut rules: Vec<Value> = Vec::new();
            for rule in parts.flat_map(|o| o["rules"].as_array().into_iter().flatten()) {
                if !rules.contains(rule) {
                    rules.push(rule.clone());
                }
            }
            object["rules"] = rules.into();
        }
    }
}

/// Creates the missing objects and updates those that allow automatic updates.
pub(super) async fn run(ctx: &ControllerContext, cx: &RequestCx) -> Result<(), Status> {
    let objects = objects()?;
    let accounts = withdrawn::controller_accounts(&objects);
    let writes = objects.into_iter().map(|(row, object)| async move {
        let name = metadata::text(&object, "name").to_owned();
        let namespace = metadata::text(&object, "namespace").to_owned();
        let target = Target { row, namespace: &namespace, name: &name, subresource: None };
        let query = WriteQuery::default();
        if let Some(entry) = ctx.cache.require(row)?.get(&target.key()) {
            if reconciled(&entry.object().to_value(), &object).is_none() {
                return Ok(());
            }
            let transform = |old: Option<&Value>| {
                let old = old.cloned().unwrap_or_default();
                let mut object = reconciled(&old, &object).unwrap_or(old);
                metadata::of(&mut object)?.remove("resourceVersion");
                Ok(DesiredObject { object, kind: WriteKind::Update })
            };
            return ctx.writer.update(cx, &target, Part::Main, false, &query, &transform).await.map(|_| ());
        }
        match ctx.writer.create(cx, &Target { name: "", ..target }, object, &query).await {
            Err(status) if !status.is(Reason::AlreadyExists) => Err(status),
            _ => Ok(()),
        }
    });
    futures::stream::iter(writes).buffer_unordered(WORKERS).try_collect::<()>().await?;

    // A server whose disk is full must still start.
    if let Err(status) = withdrawn::remove(ctx, cx, &accounts).await {
        tracing::error!(
            error = status.message,
            "cannot remove the permissions that release 0.4.0 granted; restart this master to try again"
        );
    }
    Ok(())
}

/// Returns the object with the missing parts of `desired` added, or `None` if it is complete or has opted out of
/// updates.
fn reconciled(object: &Value, desired: &Value) -> Option<Value> {
    if object["metadata"]["annotations"][AUTOUPDATE] != "true" {
        return None;
    }
    let mut new = object.clone();
    let added: Vec<Value> = match desired["kind"].as_str() {
        Some("ClusterRole" | "Role") => {
            if desired.get("aggregationRule").is_some_and(Value::is_object) {
                return None;
            }
            let rules = |o: &Value| Vec::<Rule>::deserialize(&o["rules"]).unwrap_or_default();
            let lacking = missing(&rules(object), &rules(desired));
            lacking.iter().filter_map(|rule| serde_json::to_value(rule).ok()).collect()
        }
        _ => {
            let has = |subject: &&Value| {
                let same = |other: &Value| {
                    ["kind", "name", "namespace"].iter().all(|key| other.get(key) == subject.get(key))
                };
                !object["subjects"].as_array().into_iter().flatten().any(same)
            };
            desired["subjects"].as_array().into_iter().flatten().filter(has).cloned().collect()
        }
    };
    if added.is_empty() {
        return None;
    }
    let key = if desired.get("roleRef").is_some() { "subjects" } else { "rules" };
    match new.get_mut(key).and_then(Value::as_array_mut) {
        Some(list) => list.extend(added),
        None => new[key] = added.into(),
    }
    Some(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_facing_roles_include_the_weaker_ones() {
        let all = objects().unwrap();
        let rules = |name: &str| {
            let role = all.iter().find(|(r, o)| r.kind == "ClusterRole" && o["metadata"]["name"] == name);
            Vec::<Rule>::deserialize(&role.unwrap().1["rules"]).unwrap()
        };
        assert!(missing(&rules("admin"), &rules("edit")).is_empty());
        assert!(missing(&rules("edit"), &rules("view")).is_empty());
        assert!(!missing(&rules("view"), &rules("edit")).is_empty());
        assert!(!missing(&rules("edit"), &rules("admin")).is_empty());
        assert!(missing(&rules("cluster-admin"), &rules("admin")).is_empty());
    }

    #[test]
    fn every_binding_names_a_role_of_the_file() {
        let all = objects().unwrap();
        for (_, binding) in all.iter().filter(|(_, o)| o.get("roleRef").is_some()) {
            let named = |o: &Value| {
                o["kind"] == binding["roleRef"]["kind"] && o["metadata"]["name"] == binding["roleRef"]["name"]
            };
            assert!(all.iter().any(|(_, o)| named(o)), "{binding}");
        }
    }
}
