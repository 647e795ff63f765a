//! Finds and releases the objects that have a plugin's finalizers.

use crate::discovery::{self, Resource};
use anyhow::{Context, Result, bail};
use orlop_apimachinery::Object;
use orlop_client::{Api, DynamicApi, HttpsClient};
use orlop_plugin_api::{Finalizer, Plugin};
use orlop_types::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An object with one of the finalizers.
pub struct Holder {
    resource: Resource,
    /// Empty for a cluster-scoped object.
    namespace: String,
    name: String,
    finalizer: String,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{separator}{} ({})", self.resource.kind, self.namespace, self.name, self.finalizer)
    }
}

/// Returns the objects with a finalizer that the plugin may have added, and no other Plugin has.
pub(crate) async fn holders(client: &HttpsClient, plugin: &Plugin) -> Result<Vec<Holder>> {
    let mut holders = Vec::new();

    for finalizer in plugin.recorded_finalizers() {
        let all = Api::<Plugin>::all(client).list().await?;
        let others: Vec<_> = all
            .iter()
            .filter(|other| other.uid() != plugin.uid())
            .flat_map(Plugin::recorded_finalizers)
            .collect();
        let shared = finalizer.handled_in(&others);

        let found = list(client, &finalizer).await;
        let mut found = found.with_context(|| format!("cannot list {}", finalizer.resource))?;
        found.retain(|holder| !shared.contains(&holder.namespace));
        holders.extend(found);
    }
    Ok(holders)
}

/// Returns the objects with a finalizer that any Plugin may have added.
pub async fn all_holders(client: &HttpsClient) -> Result<Vec<Holder>> {
    let mut holders = BTreeMap::new();

    for plugin in Api::<Plugin>::all(client).list().await? {
        for finalizer in plugin.recorded_finalizers() {
            let found = list(client, &finalizer).await;
            let found = found.with_context(|| format!("cannot list {}", finalizer.resource))?;
            holders.extend(
                found.into_iter().map(|holder| ((holder.to_string(), finalizer.group.clone()), holder)),
            );
        }
    }
    Ok(holders.into_values().collect())
}

async fn list(client: &HttpsClient, finalizer: &Finalizer) -> Result<Vec<Holder>> {
    let Some(resource) = discovery::find(client, &finalizer.group, &finalizer.resource).await? else {
        return Ok(Vec::new());
    };
    let places = match finalizer.namespaces.names() {
        // A confined plugin cannot write cluster-scoped objects.
        Some(_) if !resource.is_namespaced => Vec::new(),
        Some(namespaces) => namespaces.iter().map(String::as_str).collect(),
        None => vec![""],
    };

    let metadata = client.metadata_only();
    let mut holders = Vec::new();
    for namespace in places {
        let mut objects = DynamicApi::dynamic(&metadata, &resource.gvr, namespace).list().await?;
        objects.retain(|object| object.meta().finalizers.iter().any(|name| **name == finalizer.name));
        holders.extend(objects.iter().map(|object| Holder {
            resource: resource.clone(),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            finalizer: finalizer.name.clone(),
        }));
    }
    Ok(holders)
}

impl Holder {
    /// Removes the finalizer, and keeps all others.
    pub async fn release(&self, client: &HttpsClient) -> Result<()> {
        let without_finalizer = |object: Arc<Object>| {
            let kept: Vec<_> =
                object.meta().finalizers.iter().filter(|name| ***name != self.finalizer).collect();
            Some(json!({ "metadata": { "finalizers": kept } }))
        };

        let metadata = client.metadata_only();
        let objects = DynamicApi::dynamic(&metadata, &self.resource.gvr, &self.namespace);
        match objects.modify(&self.name, without_finalizer).await {
            Err(error) if error.is_conflict() => bail!("too many conflicting updates"),
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }
}
