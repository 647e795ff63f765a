//! Applies the CustomResourceDefinitions in a project's `crd.yaml`.

use crate::session::FIELD_MANAGER;
use crate::waiting::until;
use anyhow::{Context, Result, ensure};
use orlop_client::{Api, HttpsClient, WriteOptions};
use orlop_types::definition::Definition;
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates or updates the definitions, and waits until the API serves them.
pub(super) async fn apply(client: &HttpsClient, definitions: &[Value]) -> Result<()> {
    let strict = WriteOptions { strict: true, ..WriteOptions::default() };
    let api = Api::<Definition>::all(client).with_options(&strict).with_field_manager(FIELD_MANAGER);

    for definition in definitions {
        let name = definition["metadata"]["name"].as_str().context("metadata.name is missing")?;
        api.apply(name, definition).await?;

        let established = until(api, name, TIMEOUT, Definition::is_established).await?;
        ensure!(established.is_some(), "{name} is not established; see `kubectl describe crd {name}`");
    }
    Ok(())
}
