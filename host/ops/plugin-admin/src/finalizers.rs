//! Finds and releases the objects that have a plugin's finalizers.

use crate::api::{MAX_ATTEMPTS, discover};
use anyhow::{Context, Result, bail};
use kube::api::{Api, ApiResource, DynamicObject, ListParams, Patch, PatchParams, ResourceExt};
use kube::discovery::Scope;
use orlop_plugin_manager::finalizers::{self, Finalizer};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;

/// An object with one of the finalizers.
pub struct Holder {
    resource: ApiResource,
    namespace: Option<String>,
    name: String,
    finalizer: String,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = self.namespace.as_ref().map(|namespace| format!("{namespace}/")).unwrap_or_default();
        write!(f, "{} {namespace}{} ({})", self.resource.kind, self.name, self.finalizer)
    }
}

/// Returns the finalizers that a plugin may have added.
pub(crate) fn recorded(plugin: &DynamicObject) -> Vec<Finalizer> {
    finalizers::recorded(&plugin.data["status"], &plugin.data["spec"]["namespaces"])
}

/// Returns the objects with a finalizer that the plugin may have added, and no other Plugin has.
pub(crate) async fn holders(plugins: &Api<DynamicObject>, plugin: &DynamicObject) -> Result<Vec<Holder>> {
    let client = plugins.clone().into_client();
    let mut holders = Vec::new();

    for finalizer in recorded(plugin) {
        let all = plugins.list(&ListParams::default()).await?;
        let others: Vec<_> =
            all.iter().filter(|other| other.uid() != plugin.uid()).flat_map(recorded).collect();
        let shared = finalizer.handled_in(&others);

        let found = list(&client, &finalizer).await;
        let mut found = found.with_context(|| format!("cannot list {}", finalizer.resource))?;
        found.retain(|holder| !shared.contains(holder.namespace.as_deref().unwrap_or_default()));
        holders.extend(found);
    }
    Ok(holders)
}

/// Returns the objects with a finalizer that any Plugin may have added.
pub async fn all_holders(plugins: &Api<DynamicObject>) -> Result<Vec<Holder>> {
    let client = plugins.clone().into_client();
    let mut holders = BTreeMap::new();

    for plugin in plugins.list(&ListParams::default()).await? {
        for finalizer in recorded(&plugin) {
            let found = list(&client, &finalizer).await;
            let found = found.with_context(|| format!("cannot list {}", finalizer.resource))?;
            holders.extend(
                found.into_iter().map(|holder| ((holder.to_string(), finalizer.group.clone()), holder)),
            );
        }
    }
    Ok(holders.into_values().collect())
}

async fn list(client: &kube::Client, finalizer: &Finalizer) -> Result<Vec<Holder>> {
    let Some((resource, scope)) = discover(client, &finalizer.group, &finalizer.resource).await? else {
        return Ok(Vec::new());
    };
    let places = match finalizer.namespaces.names() {
        // A confined plugin cannot write cluster-scoped objects.
        Some(_) if scope == Scope::Cluster => Vec::new(),
        Some(namespaces) => namespaces.iter().map(|namespace| Some(namespace.as_str())).collect(),
        None => vec![None],
    };

    let mut holders = Vec::new();
    for namespace in places {
        let objects = api(client, &resource, namespace).list_metadata(&ListParams::default()).await?;
        let holding = objects.iter().filter(|object| object.finalizers().contains(&finalizer.name));
        holders.extend(holding.map(|object| Holder {
            resource: resource.clone(),
            namespace: object.namespace(),
            name: object.name_any(),
            finalizer: finalizer.name.clone(),
        }));
    }
    Ok(holders)
}

fn api(client: &kube::Client, resource: &ApiResource, namespace: Option<&str>) -> Api<DynamicObject> {
    match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
        None => Api::all_with(client.clone(), resource),
    }
}

impl Holder {
    /// Removes the finalizer, and keeps all others.
    pub async fn release(&self, client: &kube::Client) -> Result<()> {
        let api = api(client, &self.resource, self.namespace.as_deref());
        for _ in 0..MAX_ATTEMPTS {
            let Some(object) = api.get_metadata_opt(&self.name).await? else { return Ok(()) };
            let kept: Vec<_> = object.finalizers().iter().filter(|name| **name != self.finalizer).collect();

            let patch =
                json!({ "metadata": { "resourceVersion": object.resource_version(), "finalizers": kept } });
            match api.patch(&self.name, &PatchParams::default(), &Patch::Merge(patch)).await {
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                result => return Ok(result.map(drop)?),
            }
        }
        bail!("too many conflicting updates")
    }
}
