//! Deletes a plugin, unless objects have its finalizers.

use crate::api::{field, get, is_built_in, items};
use crate::finalizers::{Holder, holders};
use crate::{Session, cluster, profiles};
use anyhow::{Context, Result, bail};
use kube::api::{DeleteParams, DynamicObject, ListParams, Preconditions, ResourceExt};
use orlop_plugin_set::object::FinalizerPolicy;

pub enum Outcome {
    Deleted,
    /// Nothing was changed, because these objects have the plugin's finalizers, and no policy was given.
    Blocked(Vec<Holder>),
}

pub async fn delete(session: &Session, name: &str, finalizers: Option<FinalizerPolicy>) -> Result<Outcome> {
    let plugin = get(session, name).await?;

    match finalizers {
        Some(FinalizerPolicy::Remove) => release(session, &plugin).await?,
        Some(FinalizerPolicy::Keep) => {}
        None => {
            let holders = holders(&session.plugins, &plugin).await;
            let holders = holders.context("cannot check for finalizers; --finalizers=keep skips that")?;
            if !holders.is_empty() {
                return Ok(Outcome::Blocked(holders));
            }
        }
    }

    for line in remove(session, plugin).await? {
        session.progress().result(&line);
    }
    Ok(Outcome::Deleted)
}

/// Disables the plugin, which would otherwise add its finalizers again, and removes them. The Plugin still exists if
/// this fails, so the command can be repeated.
async fn release(session: &Session, plugin: &DynamicObject) -> Result<()> {
    let progress = session.progress();
    if items(plugin, "/status/finalizers").is_empty() {
        return Ok(());
    }
    cluster::disable(session, &plugin.name_any(), None, cluster::TIMEOUT).await?;

    let client = session.client.clone();
    for holder in
        holders(&session.plugins, plugin).await.context("the plugin is disabled, but not deleted")?
    {
        let object = progress.printable(&holder.to_string());
        holder
            .release(&client)
            .await
            .with_context(|| format!("the plugin is disabled, but {object} cannot be released"))?;
        progress.result(&format!("released {object}"));
    }
    Ok(())
}

/// Whether profiles mean this plugin by its name. A stopped plugin has no `status.kind`, and another may have its name.
async fn owns_profile_entries(session: &Session, plugin: &DynamicObject) -> Result<bool> {
    let kind = field(plugin, "/status/kind");
    if !kind.is_empty() || field(plugin, "/spec/kind") != "scheduler" {
        return Ok(kind == "scheduler");
    }

    let name = field(plugin, "/status/plugin");
    let all =
        session.plugins.list(&ListParams::default()).await.context("cannot list the cluster's plugins")?;
    Ok(!name.is_empty() && all.iter().filter(|other| field(other, "/status/plugin") == name).count() == 1)
}

/// Deletes a plugin and its entries in profiles. Returns a message for each change.
pub(crate) async fn remove(session: &Session, plugin: DynamicObject) -> Result<Vec<String>> {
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
    let keeps_name = is_recreated && !crate::replacement::has_conflict(session.environment.builtins, &plugin);
    if !keeps_name && owns_profile_entries(session, &plugin).await? {
        let client = session.client.clone();
        for profile in profiles::remove_everywhere(client, &field(&plugin, "/status/plugin")).await? {
            changes.push(format!("removed from the profile {profile}"));
        }
    }
    let preconditions = Some(Preconditions { uid: plugin.metadata.uid, resource_version: None });
    let deleted =
        session.plugins.delete(&name, &DeleteParams { preconditions, ..DeleteParams::default() }).await;
    deleted.with_context(|| format!("cannot delete plugin.orlop.dev/{name}"))?;
    let restored = if is_recreated { "; the built-in plugin takes its place" } else { "" };
    changes.push(format!("plugin.orlop.dev/{name} deleted{restored}"));
    Ok(changes)
}
