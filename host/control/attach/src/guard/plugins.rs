//! What the author of a Plugin must hold: what Orlop's API server requires, and whatever a plugin can do without grants.

use super::author::ReviewedAuthor;
use super::{bindings, unchecked};
use orlop_apimachinery::json::list;
use orlop_apimachinery::{Reason, Status};
use orlop_auth::authz::Rule;
use orlop_plugin_api::StoredSource;
use orlop_plugin_set::object::PluginSpec;
use orlop_rest::builtin::plugin_grants::{Author, PluginWrite, namespaces};
use orlop_rest::builtin::policy_exceptions::ExceptionWrite;
use orlop_types::nullable;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeSet;

/// The fields of a Plugin or a PluginRevision that the guard decides by. Unlike [`orlop_plugin_api::Plugin`], it keeps
/// every field of the lists that it compares, and fails on a status that it cannot read.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Guarded {
    #[serde(deserialize_with = "nullable")]
    spec: GuardedSpec,
    #[serde(deserialize_with = "nullable")]
    status: GuardedStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GuardedSpec {
    kind: Option<String>,
    #[serde(deserialize_with = "nullable")]
    source: StoredSource,
    namespaces: Option<Vec<String>>,
    endpoints: Value,
    grants: Value,
    audit: Option<IgnoredAny>,
    revision: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct GuardedStatus {
    active_revision: Option<i64>,
    candidate_revision: Option<i64>,
    standby_revision: Option<i64>,
    #[serde(deserialize_with = "nullable")]
    active_history: Vec<i64>,
}

impl Guarded {
    fn read(object: &Value) -> Result<Self, Status> {
        Self::deserialize(object).map_err(unchecked)
    }
}

pub(super) async fn check(
    author: &ReviewedAuthor<'_>,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), Status> {
    let write = PluginWrite { author, gvr: &author.request.gvr, name: &author.request.name, new, old };
    if !write.changes_content() {
        return write.check().await;
    }

    check_syntax(&new["spec"])?;
    let after = Guarded::read(new)?;
    let before = old.map(Guarded::read).transpose()?.unwrap_or_default();
    if let Some(action) = restricted_action(&after.spec, &before.spec) {
        return Err(author.needs_administrator(action));
    }
    let kind = after.spec.kind.as_deref().unwrap_or_default();
    check_kind(author, kind).await?;
    write.check().await?;

    // The host may be loading the previous spec right now.
    if let Some(old) = old {
        check_earlier(author, write, old, "its previous spec").await?;
    }
    check_revisions(author, write, after.spec.revision, &before.status).await?;

    let confined = namespaces(new)?;
    if kind != "admission" {
        let events = [rule(&["create", "patch", "update"], "", &["events"])];
        for namespace in confined.as_deref().unwrap_or(&[""]) {
            author.require(&events, namespace, "a plugin can write Events without a grant").await?;
        }
    }
    bindings::check(author, confined.as_deref()).await
}

/// The author of an exception must hold what a change of each of its policies needs.
pub(super) async fn check_exception(
    author: &ReviewedAuthor<'_>,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), Status> {
    let write = ExceptionWrite { author, gvr: &author.request.gvr, name: &author.request.name, new, old };
    for policy in write.policies() {
        let plugin = write.check_policy(policy).await?;
        check_kind(author, "admission").await?;

        let spec = plugin.as_ref().map(Guarded::read).transpose()?.unwrap_or_default().spec;
        if restricted_action(&spec, &spec).is_some() {
            return Err(author
                .needs_administrator(&format!("change the Plugin {policy}, or grant an exception from it")));
        }
    }
    Ok(())
}

/// Rejects a spec that the host could read differently than the guard.
fn check_syntax(spec: &Value) -> Result<(), Status> {
    let invalid = |error| Status::bad_request(format!("invalid spec: {error}"));
    PluginSpec::deserialize(spec).map_err(invalid)?;

    // serde also accepts a list for a struct, in the order of its fields.
    if !list(&GuardedSpec::deserialize(spec).map_err(invalid)?.grants).iter().all(Value::is_object) {
        return Err(Status::bad_request("spec.grants must be a list of rules as in a ClusterRole"));
    }
    Ok(())
}

/// Describes the part of a write that no permission corresponds to.
fn restricted_action(spec: &GuardedSpec, before: &GuardedSpec) -> Option<&'static str> {
    let is_delegated = before.namespaces.is_some() && spec.namespaces.is_some();
    let endpoints = list(&spec.endpoints);

    if spec.source.builtin.is_some() || before.source.builtin.is_some() {
        Some("write a built-in plugin, which acts as Orlop itself")
    } else if spec.source.file.is_some() && spec.source.file != before.source.file {
        Some("set spec.source.file, which reads Orlop's files")
    } else if spec.source.image.is_some() && spec.source.image != before.source.image {
        Some("set spec.source.image, which uses Orlop's network access; upload the module instead")
    } else if endpoints.iter().any(|endpoint| !list(&before.endpoints).contains(endpoint)) {
        Some("add or change spec.endpoints, which use Orlop's network access and Secrets")
    } else if !endpoints.is_empty() && !is_delegated {
        Some("change a plugin that has spec.endpoints and is not confined to namespaces")
    } else if spec.audit.is_some() && before.audit.is_none() {
        Some("set spec.audit, which writes PolicyReports as Orlop itself")
    } else {
        None
    }
}

/// Checks the permissions that are equivalent to a plugin of this kind. Staging refuses a module of another kind.
pub(super) async fn check_kind(author: &ReviewedAuthor<'_>, kind: &str) -> Result<(), Status> {
    match kind {
        "controller" => Ok(()),
        "admission" => {
            let rules =
                [rule(&["create"], "admissionregistration.k8s.io", &["mutatingwebhookconfigurations"])];
            author
                .require(&rules, "", "an admission plugin can read and change requests like a webhook")
                .await
        }
        "scheduler" => {
            let rules = [
                rule(&["list", "watch"], "", &["namespaces", "nodes", "pods"]),
                rule(&["create"], "", &["pods/binding"]),
                rule(&["delete"], "", &["pods"]),
            ];
            author.require(&rules, "", "scheduler plugins can read, bind and preempt all pods").await
        }
        _ => Err(author
            .needs_administrator("write a Plugin whose spec.kind is not controller, admission or scheduler")),
    }
}

/// Checks every revision that can run after the write. A canary shares the grants of the active revision, and a failing
/// module brings back an earlier one.
async fn check_revisions(
    author: &ReviewedAuthor<'_>,
    write: PluginWrite<'_>,
    pinned: Option<i64>,
    status: &GuardedStatus,
) -> Result<(), Status> {
    let loaded = [pinned, status.active_revision, status.candidate_revision, status.standby_revision];
    let all = loaded.iter().flatten().chain(&status.active_history);
    let numbers: BTreeSet<i64> = all.copied().filter(|number| *number > 0).collect();

    for number in numbers {
        let name = format!("{}-{number}", write.name);
        let revision = match author.revision(&name).await {
            // A loaded revision can run without its object.
            Err(error) if error.is(Reason::NotFound) && !loaded.contains(&Some(number)) => continue,
            revision => revision?,
        };
        check_earlier(author, write, &revision, &format!("the PluginRevision {name}")).await?;
    }
    Ok(())
}

async fn check_earlier(
    author: &ReviewedAuthor<'_>,
    write: PluginWrite<'_>,
    earlier: &Value,
    description: &str,
) -> Result<(), Status> {
    let explain = |mut status: Status| {
        status.message = format!("{}\nThis is because {description} can still run.", status.message);
        status
    };

    let spec = Guarded::read(earlier)?.spec;
    if spec.source.builtin.is_some() {
        return Err(explain(author.needs_administrator("write a built-in plugin")));
    }
    if let Some(kind) = &spec.kind {
        check_kind(author, kind).await.map_err(explain)?;
    }
    write.check_earlier(earlier).await.map_err(explain)
}

fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> Rule {
    let owned = |values: &[&str]| values.iter().copied().map(str::to_owned).collect();
    Rule { verbs: owned(verbs), api_groups: owned(&[group]), resources: owned(resources), ..Rule::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_delegated_plugin_keeps_only_what_an_administrator_has_set() {
        let old = json!({ "spec": { "namespaces": ["shop"], "source": { "file": "a" }, "endpoints": [{ "name": "a" }] } });
        for (patch, is_restricted) in [
            (json!({ "config": {} }), false),
            (json!({ "endpoints": null, "source": { "file": null, "inline": "" } }), false),
            (json!({ "source": { "file": "b" } }), true),
            (json!({ "source": { "image": "b" } }), true),
            (json!({ "source": { "builtin": "b" } }), true),
            (json!({ "endpoints": [{ "name": "b" }] }), true),
            (json!({ "namespaces": null }), true),
            (json!({ "audit": {} }), true),
        ] {
            let mut new = old.clone();
            json_patch::merge(&mut new["spec"], &patch);
            let [new, old] = [&new, &old].map(|plugin| Guarded::read(plugin).unwrap().spec);
            assert_eq!(restricted_action(&new, &old).is_some(), is_restricted, "{patch}");
        }
    }

    #[test]
    fn a_grant_has_only_one_reading() {
        let mut grant = json!({ "apiGroups": [""], "resources": ["secrets"], "verbs": ["get"] });
        assert!(check_syntax(&json!({ "grants": [grant] })).is_ok());

        grant["nonResourceURLs"] = json!(["/metrics"]);
        assert!(check_syntax(&json!({ "grants": [grant] })).is_err());
        assert!(check_syntax(&json!({ "grants": [[[""], ["secrets"], ["get"]]] })).is_err());
    }
}
