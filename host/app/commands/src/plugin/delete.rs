//! `orlop plugin delete`.

use super::api::{field, get, is_built_in, items, plugins};
use super::finalizers::{FinalizerAction, Holder, holders, summarize};
use super::{NameArgs, Verdict, cluster, profiles, show};
use anyhow::{Context, Result, bail};
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Preconditions, ResourceExt};

#[derive(clap::Args, Debug)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    pub(super) plugin: NameArgs,
    /// What to do if objects have the plugin's finalizers: `remove` them without the plugin's cleanup, or `keep` them
    /// [default: list the objects, and delete nothing]
    #[arg(long, value_name = "ACTION")]
    finalizers: Option<FinalizerAction>,
}

pub(super) async fn delete(args: DeleteArgs) -> Result<Verdict> {
    let NameArgs { name, connection } = args.plugin;
    let plugins = plugins(&connection).await?;
    let plugin = get(&plugins, &name).await?;

    match args.finalizers {
        Some(FinalizerAction::Remove) => release(&plugins, &plugin).await?,
        Some(FinalizerAction::Keep) => {}
        None => {
            let holders = holders(&plugins, &plugin).await;
            let holders = holders.context("cannot check for finalizers; --finalizers=keep skips that")?;
            if !holders.is_empty() {
                explain(&name, &holders);
                return Ok(Verdict::Failure);
            }
        }
    }

    for line in remove(&plugins, plugin).await? {
        println!("{line}");
    }
    Ok(Verdict::Success)
}

fn explain(name: &str, holders: &[Holder]) {
    eprintln!("error: plugin.orlop.dev/{name} was not deleted, because these objects have its finalizers:");
    eprintln!("{}", summarize(holders));

    eprintln!("Delete them first, so that the plugin cleans up, or pass one of these flags:");
    eprintln!("  --finalizers=remove  releases them without the plugin's cleanup");
    eprintln!("  --finalizers=keep    blocks their deletion until the plugin is installed again");
}

/// Disables the plugin, which would otherwise add its finalizers again, and removes them. The Plugin still exists if
/// this fails, so the command can be repeated.
async fn release(plugins: &Api<DynamicObject>, plugin: &DynamicObject) -> Result<()> {
    if items(plugin, "/status/finalizers").is_empty() {
        return Ok(());
    }
    cluster::disable(plugins, &plugin.name_any(), None, cluster::TIMEOUT).await?;

    let client = plugins.clone().into_client();
    for holder in holders(plugins, plugin).await.context("the plugin is disabled, but not deleted")? {
        let object = show::printable(&holder.to_string());
        holder
            .release(&client)
            .await
            .with_context(|| format!("the plugin is disabled, but {object} cannot be released"))?;
        println!("released {object}");
    }
    Ok(())
}

/// Whether profiles mean this plugin by its name. A stopped plugin has no `status.kind`, and another may have its name.
async fn owns_profile_entries(plugins: &Api<DynamicObject>, plugin: &DynamicObject) -> Result<bool> {
    let kind = field(plugin, "/status/kind");
    if !kind.is_empty() || field(plugin, "/spec/kind") != "scheduler" {
        return Ok(kind == "scheduler");
    }

    let name = field(plugin, "/status/plugin");
    let all = plugins.list(&ListParams::default()).await.context("cannot list the cluster's plugins")?;
    Ok(!name.is_empty() && all.iter().filter(|other| field(other, "/status/plugin") == name).count() == 1)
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
    let keeps_name = is_recreated && !super::replacement::has_conflict(&plugin);
    if !keeps_name && owns_profile_entries(plugins, &plugin).await? {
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
