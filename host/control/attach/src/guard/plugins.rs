//! What the author of a Plugin must hold: what Orlop's API server requires, and whatever a plugin can do without grants.

use super::author::ReviewedAuthor;
use super::{adds_item, bindings};
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Reason, Status};
use orlop_auth::authz::Rule;
use orlop_plugin_set::object::PluginSpec;
use orlop_rest::builtin::plugin_grants::{Author, PluginWrite, namespaces};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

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
    if let Some(action) = restricted_action(new, old) {
        return Err(author.needs_administrator(action));
    }
    check_kind(author, text(&new["spec"]["kind"])).await?;
    write.check().await?;

    // The host may be loading the previous spec right now.
    if let Some(old) = old {
        check_earlier(author, write, old, "its previous spec").await?;
    }
    check_revisions(author, write).await?;

    let confined = namespaces(new)?;
    if new["spec"]["kind"] != "admission" {
        let events = [rule(&["create", "patch", "update"], "", &["events"])];
        for namespace in confined.as_deref().unwrap_or(&[""]) {
            author.require(&events, namespace, "a plugin can write Events without a grant").await?;
        }
    }
    bindings::check(author, confined.as_deref()).await
}

/// Rejects a spec that the host could read differently than the guard.
fn check_syntax(spec: &Value) -> Result<(), Status> {
    PluginSpec::deserialize(spec).map_err(|error| Status::bad_request(format!("invalid spec: {error}")))?;

    // serde also accepts a list for a struct, in the order of its fields.
    if !list(&spec["grants"]).iter().all(Value::is_object) {
        return Err(Status::bad_request("spec.grants must be a list of rules as in a ClusterRole"));
    }
    Ok(())
}

/// Describes the part of a write that no permission corresponds to.
fn restricted_action(new: &Value, old: Option<&Value>) -> Option<&'static str> {
    let spec = &new["spec"];
    let before = old.map_or(&Value::Null, |old| &old["spec"]);
    let sets = |field: &str| spec["source"].get(field).is_some_and(|value| *value != before["source"][field]);
    let is_delegated = before["namespaces"].is_array() && spec["namespaces"].is_array();

    if is_builtin(spec) || is_builtin(before) {
        Some("write a built-in plugin, which acts as Orlop itself")
    } else if sets("file") {
        Some("set spec.source.file, which reads Orlop's files")
    } else if sets("image") {
        Some("set spec.source.image, which uses Orlop's network access; upload the module instead")
    } else if adds_item(new, old, "/spec/endpoints") {
        Some("add or change spec.endpoints, which use Orlop's network access and Secrets")
    } else if !list(&spec["endpoints"]).is_empty() && !is_delegated {
        Some("change a plugin that has spec.endpoints and is not confined to namespaces")
    } else if !spec["audit"].is_null() && before["audit"].is_null() {
        Some("set spec.audit, which writes PolicyReports as Orlop itself")
    } else {
        None
    }
}

fn is_builtin(spec: &Value) -> bool {
    !spec["source"]["builtin"].is_null()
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
async fn check_revisions(author: &ReviewedAuthor<'_>, write: PluginWrite<'_>) -> Result<(), Status> {
    let status = write.old.map_or(&Value::Null, |old| &old["status"]);
    let loaded = [
        &write.new["spec"]["revision"],
        &status["activeRevision"],
        &status["candidateRevision"],
        &status["standbyRevision"],
    ];
    let all = loaded.into_iter().chain(list(&status["activeHistory"]));
    let numbers: BTreeSet<u64> = all.filter_map(Value::as_u64).filter(|number| *number > 0).collect();

    for number in numbers {
        let name = format!("{}-{number}", write.name);
        let revision = match author.revision(&name).await {
            // A loaded revision can run without its object.
            Err(error) if error.is(Reason::NotFound) && !loaded.contains(&&Value::from(number)) => continue,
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

    if is_builtin(&earlier["spec"]) {
        return Err(explain(author.needs_administrator("write a built-in plugin")));
    }
    if let Some(kind) = earlier["spec"]["kind"].as_str() {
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
            assert_eq!(restricted_action(&new, Some(&old)).is_some(), is_restricted, "{patch}");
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
