//! Finds Plugins by the name of their object, or by the name in their manifest.

use crate::Session;
use anyhow::{Context, Result};
use orlop_apimachinery::Object;
use orlop_client::{Api, ApiError};
use orlop_plugin_api::Plugin;
use orlop_types::prelude::*;
use std::sync::Arc;

/// Reads a Plugin, which must exist.
pub async fn get(session: &Session, name: &str) -> Result<Plugin> {
    Ok(Plugin::from_object(get_object(session, name).await?)?)
}

/// Like [`get`], with the module and the fields that this release does not know.
pub(crate) async fn get_object(session: &Session, name: &str) -> Result<Arc<Object>> {
    let found = session.plugins().undecoded().get_opt(name).await;
    found
        .with_context(|| format!("cannot read plugin.orlop.dev/{name}"))?
        .with_context(|| does_not_exist(name))
}

pub(crate) fn does_not_exist(name: &str) -> String {
    format!("plugin.orlop.dev/{name} does not exist; see `orlop plugin list`")
}

/// Lists the plugins with their objects, custom plugins first.
pub async fn list(session: &Session) -> Result<Vec<(Plugin, Arc<Object>)>> {
    let mut all = readable(session).await.context("cannot list the cluster's plugins")?;
    all.sort_by_cached_key(|(plugin, _)| (is_built_in(plugin), plugin.name().to_owned()));
    Ok(all)
}

/// Lists the plugins by name.
pub(crate) async fn all(session: &Session) -> Result<Vec<Plugin>> {
    let all = readable(session).await.context("cannot list the cluster's plugins")?;
    Ok(all.into_iter().map(|(plugin, _)| plugin).collect())
}

/// Leaves out an unreadable Plugin, with a warning.
async fn readable(session: &Session) -> Result<Vec<(Plugin, Arc<Object>)>, ApiError> {
    let objects = session.plugins().undecoded().list().await?.into_iter();
    Ok(objects.filter_map(|object| Some((session.readable(Plugin::decode(&object))?, object))).collect())
}

/// Whether a Plugin runs a module that is embedded in the binary.
pub fn is_built_in(plugin: &Plugin) -> bool {
    plugin.spec.source.builtin.as_ref().is_some_and(|name| !name.is_empty())
}

/// Finds a plugin by the name of its object, or else by the name in its manifest.
pub(crate) fn find<'a>(all: &'a [Plugin], name: &str) -> Option<&'a Plugin> {
    let mut by_manifest = all.iter().filter(|plugin| plugin.status.plugin == name);
    let by_object = all.iter().find(|plugin| plugin.name() == name);

    // A plugin that was refused for taking the name of another one has that name in its status too.
    let is_active = |plugin: &&Plugin| plugin.status.active_revision.is_some_and(|number| number > 0);
    by_object.or_else(|| by_manifest.clone().find(is_active)).or_else(|| by_manifest.next())
}

/// Replaces the name in a plugin's manifest with that of its object. Any other name is left to the command.
pub async fn resolve_name(session: &Session, name: &mut String) -> Result<()> {
    let metadata = session.client.metadata_only();
    let listed = match Api::<Plugin>::all(&metadata).undecoded().get_opt(name).await {
        Ok(Some(_)) => return Ok(()),
        Ok(None) => readable(session).await,
        Err(error) => Err(error),
    };

    match listed {
        Ok(listed) => {
            let all: Vec<_> = listed.into_iter().map(|(plugin, _)| plugin).collect();
            if let Some(plugin) = find(&all, name) {
                plugin.name().clone_into(name);
            }
            Ok(())
        }
        // A user may be allowed to read only the log of a plugin.
        Err(ApiError::Status(_)) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("cannot read plugin.orlop.dev/{name}")),
    }
}
