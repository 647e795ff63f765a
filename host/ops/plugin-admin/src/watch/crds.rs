//! Applies the CustomResourceDefinitions in a project's `crd.yaml`.

use crate::api::{FIELD_MANAGER, items, until};
use anyhow::{Context, Result, ensure};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use serde_json::Value;
use std::time::Duration;

const KIND: &str = "CustomResourceDefinition";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates or updates the definitions, and waits until the API serves them.
pub(super) async fn apply(client: kube::Client, definitions: &[Value]) -> Result<()> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("apiextensions.k8s.io", "v1", KIND));
    let api = Api::<DynamicObject>::all_with(client, &resource);
    let parameters = PatchParams::apply(FIELD_MANAGER).force().validation_strict();

    for definition in definitions {
        let name = definition["metadata"]["name"].as_str().context("metadata.name is missing")?;
        api.patch(name, &parameters, &Patch::Apply(definition)).await?;

        let established = until(&api, name, TIMEOUT, is_established).await?;
        ensure!(established.is_some(), "{name} is not established; see `kubectl describe crd {name}`");
    }
    Ok(())
}

fn is_established(definition: &DynamicObject) -> bool {
    items(definition, "/status/conditions")
        .iter()
        .any(|c| c["type"] == "Established" && c["status"] == "True")
}
