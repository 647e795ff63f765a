//! Finds and releases the objects that have a plugin's finalizers.

use super::api::{MAX_ATTEMPTS, discover, items, namespaces};
use super::{format_error, show};
use anyhow::{Context, Result, bail};
use kube::api::{Api, ApiResource, DynamicObject, ListParams, Patch, PatchParams, ResourceExt};
use kube::discovery::Scope;
use orlop_plugin_manager::finalizers::Finalizer;
use orlop_plugin_set::access;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The number of objects that a message lists.
const MAX_LISTED: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FinalizerAction {
    Remove,
    Keep,
}

/// An object with one of the finalizers.
pub(crate) struct Holder {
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

/// Returns the objects in the plugin's namespaces whose finalizer no other Plugin has.
pub(super) async fn holders(plugins: &Api<DynamicObject>, plugin: &DynamicObject) -> Result<Vec<Holder>> {
    let client = plugins.clone().into_client();
    let mut holders = Vec::new();

    for recorded in items(plugin, "/status/finalizers") {
        let finalizer = Finalizer::deserialize(recorded).context("invalid status.finalizers")?;
        let mut others = plugins.list(&ListParams::default()).await?.items;
        others.retain(|other| {
            other.uid() != plugin.uid() && items(other, "/status/finalizers").contains(recorded)
        });

        let found = list(&client, plugin, &finalizer).await;
        let mut found = found.with_context(|| format!("cannot list {}", finalizer.resource))?;
        found.retain(|holder| {
            holder.is_in_scope(plugin) && !others.iter().any(|other| holder.is_in_scope(other))
        });
        holders.extend(found);
    }
    Ok(holders)
}

/// Returns the objects with a finalizer of any Plugin, in that Plugin's namespaces.
pub(crate) async fn all_holders(plugins: &Api<DynamicObject>) -> Result<Vec<Holder>> {
    let client = plugins.clone().into_client();
    let mut holders = BTreeMap::new();

    for plugin in plugins.list(&ListParams::default()).await? {
        for recorded in items(&plugin, "/status/finalizers") {
            let finalizer = Finalizer::deserialize(recorded).context("invalid status.finalizers")?;
            let found = list(&client, &plugin, &finalizer).await;
            let found = found.with_context(|| format!("cannot list {}", finalizer.resource))?;

            let own = found.into_iter().filter(|holder| holder.is_in_scope(&plugin));
            holders.extend(own.map(|holder| ((holder.to_string(), finalizer.group.clone()), holder)));
        }
    }
    Ok(holders.into_values().collect())
}

/// Lists the first objects on indented lines, and counts the others.
pub(crate) fn summarize(objects: &[impl fmt::Display]) -> String {
    let listed =
        objects.iter().take(MAX_LISTED).map(|object| format!("  {}", show::printable(&object.to_string())));
    let others = (objects.len() > MAX_LISTED).then(|| format!("  and {} more", objects.len() - MAX_LISTED));
    listed.chain(others).collect::<Vec<_>>().join("\n")
}

/// Warns of the objects that keep the plugin's finalizers if it is confined to the `remaining` namespaces.
pub(super) async fn warn_of_stranded(
    plugins: &Api<DynamicObject>,
    plugin: &DynamicObject,
    remaining: &BTreeSet<String>,
) {
    if namespaces(plugin).is_some_and(|all| all.into_iter().all(|namespace| remaining.contains(namespace))) {
        return;
    }

    let mut stranded = match holders(plugins, plugin).await {
        Ok(holders) => holders,
        Err(error) => return eprintln!("warning: cannot check for finalizers: {}", format_error(&error)),
    };
    stranded
        .retain(|holder| !holder.namespace.as_ref().is_some_and(|namespace| remaining.contains(namespace)));

    if let Some(first) = stranded.first() {
        eprintln!(
            "warning: objects outside these namespaces keep the plugin's finalizer: {} in all, such as {}; to delete \
             them, add their namespace again or remove the finalizer with kubectl",
            stranded.len(),
            show::printable(&first.to_string())
        );
    }
}

async fn list(client: &kube::Client, plugin: &DynamicObject, finalizer: &Finalizer) -> Result<Vec<Holder>> {
    let Some((resource, scope)) = discover(client, &finalizer.group, &finalizer.resource).await? else {
        return Ok(Vec::new());
    };
    let places = match namespaces(plugin).filter(|_| scope == Scope::Namespaced) {
        Some(namespaces) => namespaces.into_iter().map(Some).collect(),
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
    fn is_in_scope(&self, plugin: &DynamicObject) -> bool {
        let is_namespace = access::is_namespaces(&self.resource.group, &self.resource.plural);
        let namespace = if is_namespace { Some(&self.name) } else { self.namespace.as_ref() };
        namespaces(plugin).zip(namespace).is_none_or(|(all, namespace)| all.contains(&namespace.as_str()))
    }

    /// Removes the finalizer, and keeps all others.
    pub(crate) async fn release(&self, client: &kube::Client) -> Result<()> {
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
