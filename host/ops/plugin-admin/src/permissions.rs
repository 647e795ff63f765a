//! Finds and grants the permissions that a plugin lacks.

use crate::cluster::{TIMEOUT, patch, wait};
use crate::delegation::{BindOptions, covers_any_role, without_any_role};
use crate::lookup::get;
use crate::rbac::{self, Revisions};
use crate::{Session, Verdict, discovery};
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::UserInfo;
use orlop_client::{Api, HttpsClient};
use orlop_plugin::manifest::Permission;
use orlop_plugin_api::Plugin;
use orlop_plugin_set::access;
use orlop_types::authorization::v1::{SelfSubjectAccessReview, SubjectAccessReview};
use orlop_types::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};

/// Formats a rule, such as `list, watch deployments.apps`.
pub fn format_rule(rule: &Permission) -> String {
    let named: Vec<String> = pairs(rule)
        .map(|(group, resource)| format!("{resource}.{group}").trim_end_matches('.').to_owned())
        .collect();
    let mut text = format!("{} {}", rule.verbs.join(", "), named.join(", "));
    if !rule.resource_names.is_empty() {
        text += &format!(" named {}", rule.resource_names.join(", "));
    }
    if !rule.namespace.is_empty() {
        text += &format!(" in the namespace {}", rule.namespace);
    }
    text
}

/// Parses `spec.grants`.
pub(crate) fn granted(plugin: &Plugin) -> serde_json::Result<Vec<Permission>> {
    rules(plugin.spec.grants.as_ref())
}

/// Parses `status.needs`.
pub fn needed(plugin: &Plugin) -> serde_json::Result<Vec<Permission>> {
    rules(plugin.status.needs.as_ref())
}

fn rules(list: Option<&Value>) -> serde_json::Result<Vec<Permission>> {
    list.and_then(Value::as_array).into_iter().flatten().map(Permission::deserialize).collect()
}

/// Returns the namespaces to which a Plugin is confined, if it is.
pub(crate) fn namespaces(plugin: &Plugin) -> Option<Vec<&str>> {
    Some(plugin.spec.namespaces()?.iter().map(String::as_str).collect())
}

fn pairs(rule: &Permission) -> impl Iterator<Item = (&String, &String)> {
    rule.api_groups.iter().flat_map(|group| rule.resources.iter().map(move |resource| (group, resource)))
}

/// Returns a rule's `resourceNames`, or the empty name that stands for all objects.
fn object_names(rule: &Permission) -> impl Iterator<Item = &str> {
    rule.resource_names.iter().map(String::as_str).chain(rule.resource_names.is_empty().then_some(""))
}

/// Returns `spec.grants` with more rules added.
pub(crate) fn joined(grants: Option<&Value>, more: &[Permission]) -> Value {
    let mut all = grants.and_then(Value::as_array).cloned().unwrap_or_default();
    for rule in more.iter().map(|rule| json!(rule)) {
        if !all.contains(&rule) {
            all.push(rule);
        }
    }
    all.into()
}

/// Cuts rules into one for each resource.
pub(crate) fn split(rules: &[Permission]) -> Vec<Permission> {
    let each = rules.iter().flat_map(|rule| {
        pairs(rule).map(|(group, resource)| Permission {
            api_groups: vec![group.clone()],
            resources: vec![resource.clone()],
            ..rule.clone()
        })
    });
    each.collect()
}

/// Where a plugin needs a permission.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    Cluster,
    OwnNamespaces,
    /// In the whole cluster, where the grants of a confined plugin do not apply.
    BeyondGrants,
}

async fn reach(client: &HttpsClient, rule: &Permission, is_confined: bool) -> Result<Reach> {
    if !is_confined || *rule == access::crd_permission() {
        return Ok(Reach::Cluster);
    }

    // The API server checks `bind` in the namespace of the RoleBinding.
    if rule.verbs == ["bind"] {
        return Ok(Reach::OwnNamespaces);
    }

    let is_read = rule.verbs.iter().all(|verb| matches!(verb.as_str(), "get" | "list" | "watch"));
    for (group, resource) in pairs(rule) {
        let plural = resource.split('/').next().unwrap_or_default();
        let is_cluster_scoped =
            discovery::find(client, group, plural).await?.is_some_and(|found| !found.is_namespaced);
        if is_cluster_scoped && !(is_read && access::is_namespaces(group, plural)) {
            return Ok(Reach::BeyondGrants);
        }
    }
    Ok(Reach::OwnNamespaces)
}

/// Returns the rules that `--grant` adds, and reports a note about each that it leaves out.
pub(crate) async fn requested(
    session: &Session,
    needs: Vec<Permission>,
    namespaces: Option<&[&str]>,
) -> Result<Vec<Permission>> {
    let progress = session.progress();
    let client = &session.client;
    let is_confined = namespaces.is_some();
    let mut rules = Vec::new();
    for rule in if is_confined { split(&needs) } else { needs } {
        if reach(client, &rule, is_confined).await? == Reach::BeyondGrants {
            progress
                .note(&format!("not granted, because it needs a ClusterRoleBinding: {}", format_rule(&rule)));
        } else if rule == access::crd_permission()
            && !denied_verbs(client, None, &rule, &[""]).await?.is_empty()
        {
            progress.note("you may not install the module's CRDs, so they must exist already");
        } else {
            rules.push(rule);
        }
    }
    without_denied_delegations(session, rules, namespaces).await
}

/// Whether a verb only lets a plugin pass on permissions that it lacks itself. It may work without that.
pub(crate) fn is_delegation(verb: &str) -> bool {
    matches!(verb, "bind" | "escalate")
}

/// Leaves out, with a note, each `bind` and `escalate` for which the API server would reject the caller's whole grant.
async fn without_denied_delegations(
    session: &Session,
    rules: Vec<Permission>,
    namespaces: Option<&[&str]>,
) -> Result<Vec<Permission>> {
    let (delegating, mut kept): (Vec<_>, Vec<_>) =
        rules.into_iter().partition(|rule| rule.verbs.iter().any(|verb| is_delegation(verb)));

    for mut rule in split(&delegating) {
        let mut denied = rule.clone();
        denied.verbs.retain(|verb| is_delegation(verb));
        denied.verbs = denied_verbs(&session.client, None, &denied, namespaces.unwrap_or(&[""])).await?;
        if !denied.verbs.is_empty() {
            session.progress().note(&format!(
                "not granted, because you lack it: {}; the plugin can pass on only its own permissions",
                format_rule(&denied)
            ));
        }

        rule.verbs.retain(|verb| !denied.verbs.contains(verb));
        if !rule.verbs.is_empty() {
            kept.push(rule);
        }
    }
    Ok(kept)
}

/// The permissions that a plugin needs but has neither from its grants nor from a role.
#[derive(Default)]
pub(crate) struct Missing {
    pub(crate) grantable: Vec<Permission>,
    /// The cluster-scoped resources of a confined plugin.
    pub(crate) cluster_scoped: Vec<Permission>,
    /// The requests to bind any role, unless the operator has named some.
    pub(crate) any_role: Vec<Permission>,
}

pub(crate) async fn missing(client: &HttpsClient, name: &str, plugin: &Plugin) -> Result<Missing> {
    let needs = needed(plugin)?;
    let mut missing = lacking(client, name, plugin, &without_any_role(needs.clone())).await?;

    let names_roles = |rule: &Permission| rule.verbs == ["bind"] && !rule.resource_names.is_empty();
    if !granted(plugin)?.iter().any(names_roles) {
        let wide: Vec<_> = needs.into_iter().filter(covers_any_role).collect();
        missing.any_role = lacking(client, name, plugin, &wide).await?.grantable;
        missing.any_role.retain(covers_any_role);
        for rule in &mut missing.any_role {
            let requested = std::mem::take(&mut rule.verbs);
            let is_requested = |verb: &String| requested.iter().any(|it| it == verb || it == "*");
            rule.verbs = ["bind", "escalate"].map(str::to_owned).into_iter().filter(is_requested).collect();
        }
    }
    Ok(missing)
}

/// Returns the part of `needs` that the plugin lacks.
async fn lacking(client: &HttpsClient, name: &str, plugin: &Plugin, needs: &[Permission]) -> Result<Missing> {
    let user = UserInfo::plugin(name);
    let grants = crate::kinds::resolve_grants(client, granted(plugin)?).await?;
    let namespaces = namespaces(plugin);

    let mut missing = Missing::default();
    for mut rule in split(needs) {
        let reach = reach(client, &rule, namespaces.is_some()).await?;
        let applies = |grant: &[String], group: &String| match reach {
            Reach::BeyondGrants => false,
            Reach::Cluster if namespaces.is_some() => grant.contains(group),
            _ => true,
        };
        let is_granted = |verb: &str| {
            pairs(&rule).all(|(group, whole)| {
                let (resource, sub) = whole.split_once('/').unwrap_or((whole, ""));
                object_names(&rule).all(|name| {
                    access::grants_for(&grants, &rule.namespace, name)
                        .iter()
                        .any(|it| applies(&it.api_groups, group) && it.allows(verb, group, resource, sub))
                })
            })
        };
        let accepts_role_bindings =
            reach == Reach::OwnNamespaces && !rule.verbs.iter().any(|verb| verb == "watch");
        rule.verbs = rule.verbs.iter().filter(|verb| !is_granted(verb)).cloned().collect();

        let places = namespaces.as_deref().filter(|_| accepts_role_bindings).unwrap_or(&[""]);
        rule.verbs = denied_verbs(client, Some(&user), &rule, places).await?;
        match reach {
            _ if rule.verbs.is_empty() => {}
            Reach::BeyondGrants => missing.cluster_scoped.push(rule),
            _ => missing.grantable.push(rule),
        }
    }
    Ok(missing)
}

/// Returns the verbs of a rule for one resource that `user`, or else the caller, lacks in any of the namespaces.
async fn denied_verbs(
    client: &HttpsClient,
    user: Option<&UserInfo>,
    rule: &Permission,
    namespaces: &[&str],
) -> Result<Vec<String>> {
    let Some((group, whole)) = pairs(rule).next() else { return Ok(Vec::new()) };
    let (resource, sub) = whole.split_once('/').unwrap_or((whole, ""));

    let own = [rule.namespace.as_str()];
    let namespaces = if rule.namespace.is_empty() { namespaces } else { &own };
    let mut objects = Vec::new();
    for namespace in namespaces {
        objects.extend(object_names(rule).map(|name| (namespace, name)));
    }

    let mut denied = Vec::new();
    for verb in &rule.verbs {
        for (namespace, name) in &objects {
            let attributes = json!({
                "verb": verb, "group": group, "resource": resource, "subresource": sub, "namespace": namespace,
                "name": name,
            });
            if !may(client, user, attributes).await.context("cannot check the plugin's permissions")? {
                denied.push(verb.clone());
                break;
            }
        }
    }
    Ok(denied)
}

pub(crate) async fn may(client: &HttpsClient, user: Option<&UserInfo>, attributes: Value) -> Result<bool> {
    let request = |kind: &str, spec: Value| json!({ "apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec });

    let Some(user) = user else {
        let request = request("SelfSubjectAccessReview", json!({ "resourceAttributes": attributes }));
        return Ok(Api::<SelfSubjectAccessReview>::all(client).review(&request).await?.status().allowed);
    };
    let spec = json!({ "user": user.name, "groups": user.groups, "resourceAttributes": attributes });
    Ok(Api::<SubjectAccessReview>::all(client)
        .review(&request("SubjectAccessReview", spec))
        .await?
        .status()
        .allowed)
}

/// A pinned revision keeps its recorded grants, so `spec.grants` would have no effect.
fn ensure_unpinned(name: &str, plugin: &Plugin) -> Result<()> {
    let Some(pinned) = plugin.spec.pinned() else { return Ok(()) };
    bail!(
        "plugin.orlop.dev/{name} is pinned to revision {pinned}, whose grants cannot change; bind a role to the user \
         system:plugin:{name}, or run `orlop plugin rollback {name} --undo` first"
    )
}

pub(crate) async fn grant(session: &Session, name: &str, roles: &BindOptions) -> Result<Verdict> {
    let progress = session.progress();
    let plugin = get(session, name).await?;
    let needs = needed(&plugin)?;
    let granted = granted(&plugin)?;
    roles.note_omission(&needs, &granted, progress);

    let selected = roles.select(needs)?;
    let Missing { grantable: mut missing, cluster_scoped, .. } =
        lacking(&session.client, name, &plugin, &selected).await?;
    ensure!(
        cluster_scoped.is_empty(),
        "plugin.orlop.dev/{name} is confined to namespaces; first give the user system:plugin:{name} a \
         ClusterRoleBinding for: {}",
        cluster_scoped.iter().map(format_rule).collect::<Vec<_>>().join("; ")
    );

    // The CRDs may exist already, and this grant would lock out the team that maintains a confined plugin.
    if namespaces(&plugin).is_some() && rbac::is_lacking(&plugin) {
        missing.retain(|rule| *rule != access::crd_permission());
    }

    // Until now, the grant for any role has covered the named ones.
    let narrowed = roles.narrow(&granted);
    if narrowed.is_some() {
        missing.extend(selected.into_iter().filter(|rule| rule.verbs.iter().any(|verb| is_delegation(verb))));
    }

    let missing = without_denied_delegations(session, missing, namespaces(&plugin).as_deref()).await?;
    if missing.is_empty() {
        if rbac::write(session, name, Revisions::InUse).await? || rbac::is_lacking(&plugin) {
            let generation = plugin.generation();
            rbac::wait_until_noticed(session, name, generation, TIMEOUT).await?;
            return wait(session, name, generation, TIMEOUT, |_| true).await;
        }
        progress.result(&format!("plugin.orlop.dev/{name} already has all the permissions that it needs"));
        return Ok(Verdict::Success);
    }

    ensure_unpinned(name, &plugin)?;
    let kept = narrowed.map(|rules| json!(rules)).or(plugin.spec.grants);
    let generation = patch(session, name, json!({ "grants": joined(kept.as_ref(), &missing) })).await?;
    missing.iter().for_each(|rule| progress.result(&format!("granted: {}", format_rule(rule))));
    if rbac::write_or_note(session, name, Revisions::InUse).await {
        rbac::wait_until_noticed(session, name, generation, TIMEOUT).await?;
    }
    wait(session, name, generation, TIMEOUT, |_| true).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_revision_gets_no_grants() {
        for (revision, is_allowed) in [(Value::Null, true), (json!(0), true), (json!(1), false)] {
            let plugin = json!({"metadata": {}, "spec": {"revision": revision}});
            assert_eq!(ensure_unpinned("a", &Plugin::from_manifest(&plugin).unwrap()).is_ok(), is_allowed);
        }
    }
}
