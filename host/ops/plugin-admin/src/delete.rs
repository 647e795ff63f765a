//! Deletes a plugin, unless objects have its finalizers.

use crate::finalizers::{Holder, holders};
use crate::lookup::{self, get, is_built_in};
use crate::{Session, cluster, profiles};
use anyhow::{Context, Result, bail};
use orlop_client::DeleteOptions;
use orlop_plugin_api::{Plugin, labels};
use orlop_plugin_set::object::FinalizerPolicy;
use orlop_types::prelude::*;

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
            let holders = holders(&session.client, &plugin).await;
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
async fn release(session: &Session, plugin: &Plugin) -> Result<()> {
    let progress = session.progress();
    if plugin.status.finalizers.is_empty() {
        return Ok(());
    }
    cluster::disable(session, plugin.name(), None, cluster::TIMEOUT).await?;

    for holder in holders(&session.client, plugin).await.context("the plugin is disabled, but not deleted")? {
        let object = progress.printable(&holder.to_string());
        holder
            .release(&session.client)
            .await
            .with_context(|| format!("the plugin is disabled, but {object} cannot be released"))?;
        progress.result(&format!("released {object}"));
    }
    Ok(())
}

/// Whether profiles mean this plugin by its name. A stopped plugin has no `status.kind`, and another may have its name.
async fn owns_profile_entries(session: &Session, plugin: &Plugin) -> Result<bool> {
    let kind = &plugin.status.kind;
    if !kind.is_empty() || plugin.spec.kind != "scheduler" {
        return Ok(kind == "scheduler");
    }

    let name = &plugin.status.plugin;
    let all = lookup::all(session).await?;
    Ok(!name.is_empty() && all.iter().filter(|other| other.status.plugin == *name).count() == 1)
}

/// Deletes a plugin and its entries in profiles. Returns a message for each change.
pub(crate) async fn remove(session: &Session, plugin: Plugin) -> Result<Vec<String>> {
    let name = plugin.name();
    let mut changes = Vec::new();

    // The cluster puts this label on the objects that it recreates. Cloud plugins are built in, but load on demand.
    let is_recreated = plugin.label(labels::BUILTIN).is_some();
    if is_recreated && is_built_in(&plugin) {
        bail!(
            "plugin.orlop.dev/{name} is built in, and the cluster would recreate it; to turn it off, run \
             `kubectl patch plugin {name} --type=merge -p '{{\"spec\":{{\"enabled\":false}}}}'`"
        );
    }
    // A profile that names a missing plugin is rejected, so the profiles are changed first.
    let keeps_name = is_recreated && !crate::replacement::has_conflict(session.environment.builtins, &plugin);
    if !keeps_name && owns_profile_entries(session, &plugin).await? {
        for profile in profiles::remove_everywhere(&session.client, &plugin.status.plugin).await? {
            changes.push(format!("removed from the profile {profile}"));
        }
    }

    let deleted = session.plugins().delete_with(name, &DeleteOptions::if_uid(plugin.uid())).await;
    deleted.with_context(|| format!("cannot delete plugin.orlop.dev/{name}"))?;

    let restored = if is_recreated { "; the built-in plugin takes its place" } else { "" };
    changes.push(format!("plugin.orlop.dev/{name} deleted{restored}"));
    Ok(changes)
}
