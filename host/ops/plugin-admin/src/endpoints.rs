//! Grants, revokes and shows a plugin's endpoints.

mod flags;

use crate::cluster::{self, TIMEOUT, wait};
use crate::delegation::BindOptions;
use crate::draft::{Draft, DraftSpec};
use crate::rbac::{self, Revisions};
use crate::session::FIELD_MANAGER;
use crate::{Session, Verdict, permissions, spec};
use anyhow::{Context, Result, ensure};
pub(crate) use flags::Change;
pub use flags::EndpointFlags;
use orlop_apimachinery::Object;
use orlop_plugin_api::{EndpointProblem, EndpointRef, Plugin};
use orlop_plugin_tools::project::ENDPOINTS_FILE;
use orlop_types::prelude::*;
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
    let add = |mut spec: DraftSpec| {
        change.apply(&mut spec);
        Ok(spec.endpoints())
    };
    edit(&connect.await?, name, add).await
}

/// Revokes endpoints by their names, and registries by their images.
pub async fn revoke(session: &Session, name: &str, revoked: &[String]) -> Result<Verdict> {
    let remove = |spec: DraftSpec| {
        let mut endpoints = spec.endpoints();
        for revoked in revoked {
            let before = endpoints.len();
            endpoints.retain(|endpoint| endpoint["name"] != *revoked && endpoint["images"] != *revoked);
            ensure!(
                endpoints.len() < before,
                "the plugin has no endpoint named {revoked}; see `orlop plugin status {name}`"
            );
        }
        Ok(endpoints)
    };
    edit(session, name, remove).await
}

/// Patches the spec only if it is unchanged since it was read, so that a concurrent revocation is never undone.
async fn edit(
    session: &Session,
    name: &str,
    new_endpoints: impl Fn(DraftSpec) -> Result<Vec<Value>>,
) -> Result<Verdict> {
    let patch =
        |plugin: &Object| Ok(json!({ "spec": { "endpoints": new_endpoints(Draft::decode(plugin)?.spec)? } }));
    let written = Plugin::from_object(cluster::modify(session, name, FIELD_MANAGER, patch).await?)?;

    session.progress().result(&format!("updated the endpoints of plugin.orlop.dev/{name}"));
    rbac::write_or_note(session, name, Revisions::None).await;
    if !written.spec.is_enabled() {
        return Ok(Verdict::Success);
    }
    wait(session, name, written.generation(), TIMEOUT, |_| true).await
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
pub(crate) fn describe(plugin: &Plugin) -> impl Iterator<Item = String> {
    let optional = |before: &str, value: &str, after: &str| {
        if value.is_empty() { String::new() } else { format!("{before}{value}{after}") }
    };

    let granted = plugin.spec.endpoints().map(move |EndpointRef { name, url, secret_name, images }| {
        let name = optional("", name, ": ");
        let images = optional(" for the images in ", images, "");
        let secret = optional(" with the Secret kube-system/", secret_name, "");
        format!("{name}{url}{images}{secret}")
    });
    let problems =
        plugin.status.endpoints.iter().map(move |EndpointProblem { name, reason, message, master }| {
            format!("{name}: {reason}{}: {message}", optional(" on master ", master, ""))
        });
    granted.chain(problems)
}
