//! `orlop plugin delete`.

use super::api::{field, get, is_built_in, plugins};
use super::{NameArgs, Verdict, profiles};
use anyhow::{Context, Result, bail};
use kube::api::{Api, DeleteParams, DynamicObject, Preconditions, ResourceExt};

pub(super) async fn delete(NameArgs { name, connection }: NameArgs) -> Result<Verdict> {
    let plugins = plugins(&connection).await?;
    let plugin = get(&plugins, &name).await?;
    for line in remove(&plugins, plugin).await? {
        println!("{line}");
    }
    Ok(Verdict::Success)
}

/// Deletes a plugin and its entries in profiles. Returns a message for each change.
pub(super) async fn remove(plugins: &Api<DynamicObject>, plugin: DynamicObject) -> Result<Vec<String>> {
    let name = plugin.name_any();
    let mut changes = Vec::new();

    // The cluster puts this label on the objects that it recreates. Cloud plugins are built in, but load on demand.
    let is_recreated =
        plugin.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key("orlop.dev/builtin"));
    if is_recreated && is_built_in(&plugin) {
        bail!(
            "plugin.orlop.dev/{name} is built in, and the cluster would recreate it; to turn it off, run \
             `kubectl patch plugin {name} --type=merge -p '{{\"spec\":{{\"enabled\":false}}}}'`"
        );
    }
    // A profile that names a missing plugin is rejected, so the profiles are changed first.
    if !is_recreated && field(&plugin, "/status/kind") == "scheduler" {
        let client = plugins.clone().into_client();
        for profile in profiles::remove_everywhere(client, &field(&plugin, "/status/plugin")).await? {
            changes.push(format!("removed from the profile {profile}"));
        }
    }
    let preconditions = Some(Preconditions { uid: plugin.metadata.uid, resource_version: None });
    let deleted = plugins.delete(&name, &DeleteParams { preconditions, ..DeleteParams::default() }).await;
    deleted.with_context(|| format!("cannot delete plugin.orlop.dev/{name}"))?;
    let restored = if is_recreated { "; the built-in plugin takes its place" } else { "" };
    changes.push(format!("plugin.orlop.dev/{name} deleted{restored}"));
    Ok(changes)
}
