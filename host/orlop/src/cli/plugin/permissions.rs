//! Finds and grants the permissions that a plugin lacks.

use super::api::{get, items, number, plugins};
use super::cluster::{TIMEOUT, patch, wait};
use super::{NameArgs, Verdict};
use anyhow::{Context, Result, ensure};
use kube::core::DynamicObject;
use orlop_apimachinery::UserInfo;
use orlop_plugin::manifest::Permission;
use orlop_plugin_manager::access;
use serde_json::{Value, json};

/// Formats a rule, such as `list, watch deployments.apps`.
pub(super) fn format_rule(rule: &Permission) -> String {
    let named: Vec<String> = pairs(rule)
        .map(|(group, resource)| format!("{resource}.{group}").trim_end_matches('.').to_owned())
        .collect();
    format!("{} {}", rule.verbs.join(", "), named.join(", "))
}

fn pairs(rule: &Permission) -> impl Iterator<Item = (&String, &String)> {
    rule.api_groups.iter().flat_map(|group| rule.resources.iter().map(move |resource| (group, resource)))
}

/// Returns `spec.grants` with more rules added.
pub(super) fn joined(grants: &Value, more: &[Permission]) -> Value {
    let mut all = grants.as_array().cloned().unwrap_or_default();
    for rule in more.iter().map(|rule| json!(rule)) {
        if !all.contains(&rule) {
            all.push(rule);
        }
    }
    all.into()
}

/// Returns the permissions that the plugin needs but has neither from its grants nor from a cluster-wide role.
pub(super) async fn missing(
    client: kube::Client,
    name: &str,
    plugin: &DynamicObject,
) -> Result<Vec<Permission>> {
    let rules = |pointer| serde_json::from_value::<Vec<Permission>>(items(plugin, pointer).into());
    let (user, granted) = (UserInfo::plugin(name), access::grants(&rules("/spec/grants")?));
    let mut missing = Vec::new();
    for rule in rules("/status/needs")? {
        for (group, whole) in pairs(&rule) {
            let (resource, sub) = whole.split_once('/').unwrap_or((whole, ""));
            let mut verbs = Vec::new();
            for verb in
                rule.verbs.iter().filter(|verb| !granted.iter().any(|g| g.allows(verb, group, resource, sub)))
            {
                let asked = json!({ "verb": verb, "group": group, "resource": resource, "subresource": sub });
                if !may(&client, &user, asked).await.context("cannot check the plugin's permissions")? {
                    verbs.push(verb.clone());
                }
            }
            if !verbs.is_empty() {
                missing.push(Permission {
                    api_groups: vec![group.clone()],
                    resources: vec![whole.clone()],
                    verbs,
                });
            }
        }
    }
    Ok(missing)
}

async fn may(client: &kube::Client, user: &UserInfo, attributes: Value) -> Result<bool> {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "spec": { "user": user.name, "groups": user.groups, "resourceAttributes": attributes },
    });
    let request = http::Request::post("/apis/authorization.k8s.io/v1/subjectaccessreviews")
        .header(http::header::CONTENT_TYPE, "application/json");
    Ok(client.request::<Value>(request.body(serde_json::to_vec(&review)?)?).await?["status"]["allowed"]
        == true)
}

/// A pinned revision keeps its recorded grants, so `spec.grants` would have no effect.
fn ensure_unpinned(name: &str, plugin: &DynamicObject) -> Result<()> {
    let pinned = number(plugin, "/spec/revision");
    ensure!(
        pinned == 0,
        "plugin.orlop.dev/{name} is pinned to revision {pinned}, whose grants cannot change; bind a role to the user \
         system:plugin:{name}, or run `orlop plugin rollback {name} --undo` first"
    );
    Ok(())
}

pub(super) async fn grant(NameArgs { name, connection }: NameArgs) -> Result<Verdict> {
    let plugins = plugins(&connection).await?;
    let plugin = get(&plugins, &name).await?;
    let missing = missing(plugins.clone().into_client(), &name, &plugin).await?;
    if missing.is_empty() {
        println!("plugin.orlop.dev/{name} already has all the permissions that it needs");
        return Ok(Verdict::Success);
    }

    ensure_unpinned(&name, &plugin)?;
    let generation =
        patch(&plugins, &name, json!({ "grants": joined(&plugin.data["spec"]["grants"], &missing) })).await?;
    missing.iter().for_each(|rule| println!("granted: {}", format_rule(rule)));
    wait(&plugins, &name, generation, TIMEOUT, |_| true).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_revision_gets_no_grants() {
        for (revision, is_allowed) in [(Value::Null, true), (json!(0), true), (json!(1), false)] {
            let plugin = json!({"metadata": {}, "spec": {"revision": revision}});
            assert_eq!(ensure_unpinned("a", &serde_json::from_value(plugin).unwrap()).is_ok(), is_allowed);
        }
    }
}
