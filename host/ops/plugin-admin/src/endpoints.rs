//! Grants, revokes and shows a plugin's endpoints.

mod flags;

use crate::api::{FIELD_MANAGER, MAX_ATTEMPTS, field, get, items};
use crate::cluster::{TIMEOUT, wait};
use crate::delegation::BindOptions;
use crate::rbac::{self, Revisions};
use crate::{Session, Verdict, permissions, spec};
use anyhow::{Context, Result, bail, ensure};
pub(crate) use flags::Change;
pub use flags::EndpointFlags;
use kube::api::{DynamicObject, Patch, PatchParams};
use orlop_apimachinery::json::text;
use orlop_plugin_tools::project::ENDPOINTS_FILE;
use serde_json::{Value, json};
use std::path::Path;

/// Grants endpoints, or without any, the permissions that the plugin lacks.
pub async fn grant(
    connect: impl Future<Output = Result<Session>>,
    name: &str,
    endpoints: &EndpointFlags,
    roles: &BindOptions,
) -> Result<Verdict> {
    let change = endpoints.to_change()?;
    if change == Change::Keep {
        return permissions::grant(&connect.await?, name, roles).await;
    }

    ensure!(!roles.is_set(), "grant endpoints and roles in separate commands");
    ensure!(
        matches!(change, Change::Merge(_)),
        "--endpoint must be NAME=URL; set the endpoints of a cloud plugin with `orlop plugin apply`"
    );
    let add = |plugin: &DynamicObject| {
        let mut spec = json!({ "endpoints": items(plugin, "/spec/endpoints") });
        change.apply(&mut spec);
        Ok(spec)
    };
    edit(&connect.await?, name, add).await
}

/// Revokes endpoints by their names, and registries by their images.
pub async fn revoke(session: &Session, name: &str, revoked: &[String]) -> Result<Verdict> {
    let remove = |plugin: &DynamicObject| {
        let mut endpoints = items(plugin, "/spec/endpoints").to_vec();
        for revoked in revoked {
            let before = endpoints.len();
            endpoints.retain(|endpoint| endpoint["name"] != *revoked && endpoint["images"] != *revoked);
            ensure!(
                endpoints.len() < before,
                "the plugin has no endpoint named {revoked}; see `orlop plugin status {name}`"
            );
        }
        Ok(json!({ "endpoints": endpoints }))
    };
    edit(session, name, remove).await
}

/// Patches the spec only if it is unchanged since it was read, so that a concurrent revocation is never undone.
async fn edit(
    session: &Session,
    name: &str,
    spec_patch: impl Fn(&DynamicObject) -> Result<Value>,
) -> Result<Verdict> {
    let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };

    for _ in 0..MAX_ATTEMPTS {
        let plugin = get(session, name).await?;
        let metadata = json!({ "resourceVersion": plugin.metadata.resource_version });
        let patch = Patch::Merge(json!({ "metadata": metadata, "spec": spec_patch(&plugin)? }));
        let written = match session.plugins.patch(name, &parameters, &patch).await {
            Err(kube::Error::Api(status)) if status.code == 409 => continue,
            result => result.with_context(|| format!("cannot write plugin.orlop.dev/{name}"))?,
        };

        session.progress().result(&format!("updated the endpoints of plugin.orlop.dev/{name}"));
        rbac::write_or_note(session, name, Revisions::None).await;
        if field(&written, "/spec/enabled") == "false" {
            return Ok(Verdict::Success);
        }
        return wait(session, name, written.metadata.generation.unwrap_or(0), TIMEOUT, |_| true).await;
    }
    bail!("cannot write plugin.orlop.dev/{name}: too many conflicting updates")
}

/// Reads the endpoints that `orlop dev` grants to a project's plugin.
pub(crate) fn read_project(project: &Path) -> Result<Change> {
    let file = project.join(ENDPOINTS_FILE);
    if !file.exists() {
        return Ok(Change::Keep);
    }

    let read = || {
        serde_json::from_value::<EndpointFlags>(spec::config_file(&file.to_string_lossy())?)?.parse(project)
    };
    read().map(Change::Replace).with_context(|| format!("cannot use {ENDPOINTS_FILE}"))
}

/// Returns a line for each granted endpoint, and one for each problem.
pub(crate) fn describe(plugin: &DynamicObject) -> impl Iterator<Item = String> {
    let optional = |before: &str, value: &Value, after: &str| {
        value.as_str().map(|value| format!("{before}{value}{after}")).unwrap_or_default()
    };

    let granted = items(plugin, "/spec/endpoints").iter().map(move |endpoint| {
        let name = optional("", &endpoint["name"], ": ");
        let images = optional(" for the images in ", &endpoint["images"], "");
        let secret = optional(" with the Secret kube-system/", &endpoint["secretName"], "");
        format!("{name}{}{images}{secret}", text(&endpoint["url"]))
    });
    let problems = items(plugin, "/status/endpoints").iter().map(move |problem| {
        let [name, reason, message] = ["name", "reason", "message"].map(|field| text(&problem[field]));
        format!("{name}: {reason}{}: {message}", optional(" on master ", &problem["master"], ""))
    });
    granted.chain(problems)
}
