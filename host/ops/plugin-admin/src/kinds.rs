//! Finds the resources of a manifest's kinds, so that permissions can name them.

use crate::discovery;
use anyhow::{Context, Result};
use orlop_client::{ApiClient, HttpsClient};
use orlop_plugin::Manifest;
use orlop_plugin::manifest::Permission;
use orlop_plugin_set::declarations::Served;

/// Resolves a manifest as the cluster will.
pub(crate) async fn resolve(client: &HttpsClient, declared: &Manifest) -> Result<Manifest> {
    if declared.kinds.is_empty() {
        return Ok(declared.clone());
    }

    let resources = client.resources().await.context("cannot discover the cluster's resources")?;
    Ok(Served::discovered(&resources).resolve(declared))
}

/// Replaces the kinds in `spec.grants` with their resources, which `status.needs` names.
pub(crate) async fn resolve_grants(
    client: &HttpsClient,
    mut grants: Vec<Permission>,
) -> Result<Vec<Permission>> {
    for grant in &mut grants {
        let [group] = grant.api_groups.as_slice() else { continue };
        for name in grant.resources.iter_mut().filter(|name| name.contains(char::is_uppercase)) {
            let (kind, subresource) = name.split_at(name.find('/').unwrap_or(name.len()));
            let served = discovery::of_group(client, group).await?;
            if let Some(resource) = served.iter().find(|resource| resource.kind == kind) {
                *name = format!("{}{subresource}", resource.gvr.resource);
            }
        }
    }
    Ok(grants)
}
