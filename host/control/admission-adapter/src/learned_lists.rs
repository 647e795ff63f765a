//! Keeps the shared lists that a master has learned in `status.sharedLists` of the Plugin, so that their shares apply on
//! all masters and after a restart.
//!
//! A master adopts the recorded lists before it adds its own, so masters never undo each other's writes.

use super::PluginAdmission;
use super::chain::Link;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, ApiError, Cache, Informer, ListOptions, Patch};
use orlop_plugin::Kind;
use orlop_plugin_api::{Plugin, PluginStatus};
use orlop_queries::{List, Read};
use orlop_types::resources::PLUGINS;
use orlop_types::{Decode, DecodeError};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The index, and its only value, of the disabled Plugins that still have a record.
const DISABLED: &str = "disabled";
/// A longer query is not recorded, because its conditions may come from a tenant's object.
const MAX_QUERY_BYTES: usize = 1024;
const RETRY: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Record {
    /// The lists apply to the revisions that declare these.
    reads: Vec<Read>,
    lists: Vec<List>,
}

impl PluginAdmission {
    /// Returns when the plugin system stops.
    pub fn sync_learned_lists(self: Arc<Self>, client: Arc<dyn ApiClient>) -> BoxFuture<'static, ()> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.follow_learned_lists(client))
    }

    async fn follow_learned_lists(self: Arc<Self>, client: Arc<dyn ApiClient>) {
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        let index =
            |plugin: &Object| Vec::from_iter(reported(is_obsolete(plugin)).then(|| DISABLED.to_owned()));
        let (plugins, following) = Informer::new(client.clone(), PLUGINS.clone(), ListOptions::default())
            .with_index(DISABLED, Box::new(index))
            .with_handler(Box::new(move |_| notify.notify_one()))
            .start(self.cancel.clone());

        let mut sets = self.sets.clone();
        let syncing = async {
            loop {
                let has_readers = sets
                    .borrow_and_update()
                    .of_kind(Kind::Admission)
                    .any(|it| it.manifest().queries.is_some());
                let readers = if has_readers { self.chain().readers().to_vec() } else { Vec::new() };
                let is_synced = sync(&*client, &plugins, &readers).await;

                let resolvers = readers.iter().flat_map(|link| &link.resolver);
                let mut learned: FuturesUnordered<_> = resolvers.map(|it| it.learned.notified()).collect();
                tokio::select! {
                    () = changed.notified() => {}
                    Ok(()) = sets.changed() => {}
                    Some(()) = learned.next() => {}
                    () = tokio::time::sleep(RETRY), if !is_synced => {}
                }
            }
        };

        tokio::select! {
            () = following => {}
            () = syncing => {}
        }
    }
}

/// Returns whether all writes succeeded.
async fn sync(client: &dyn ApiClient, plugins: &Cache, readers: &[Arc<Link>]) -> bool {
    let mut writes: Vec<_> =
        plugins.by_index(DISABLED, DISABLED).into_iter().map(|plugin| (plugin, None)).collect();
    for link in readers {
        if let Some(plugin) = plugins.get("", &link.active.object)
            && let Some(record) = reported(merge(link, &plugin))
        {
            writes.push((plugin, Some(record)));
        }
    }

    let mut is_synced = true;
    for (plugin, record) in writes {
        // The change that caused a conflict starts another pass.
        if let Err(error) = write(client, &plugin, record).await
            && !error.is_conflict()
        {
            tracing::warn!(plugin = plugin.name(), %error, "cannot record the shared lists of a plugin");
            is_synced = false;
        }
    }
    is_synced
}

/// Adopts the recorded lists. Returns a new record if this master knows more of them.
fn merge(link: &Link, plugin: &Object) -> Result<Option<Record>, DecodeError> {
    let (Some(resolver), Some(queries)) = (&link.resolver, &link.active.manifest().queries) else {
        return Ok(None);
    };
    let status = PluginStatus::of(plugin)?;

    // A record in the format of another release is learned again.
    let record = status.shared_lists.and_then(|record| Record::deserialize(record).ok());
    let mut lists = record.filter(|it| it.reads == queries.reads).map(|it| it.lists).unwrap_or_default();
    resolver.share(&lists);

    let mut added = resolver.shared_lists();
    added.retain(|list| !lists.contains(list) && json!(list).to_string().len() <= MAX_QUERY_BYTES);
    if added.is_empty() || status.active_revision != Some(link.active.number()) || is_disabled(plugin)? {
        return Ok(None);
    }

    lists.append(&mut added);
    Ok(Some(Record { reads: queries.reads.clone(), lists }))
}

/// Whether a disabled Plugin still has a record.
fn is_obsolete(plugin: &Object) -> Result<bool, DecodeError> {
    Ok(PluginStatus::of(plugin)?.shared_lists.is_some() && is_disabled(plugin)?)
}

fn is_disabled(plugin: &Object) -> Result<bool, DecodeError> {
    Ok(!Plugin::decode(plugin)?.spec.is_enabled())
}

/// Logs a Plugin that cannot be read, whose record then stays as it is.
fn reported<T: Default>(result: Result<T, DecodeError>) -> T {
    result.unwrap_or_else(|error| {
        tracing::warn!(error = %ErrorChain(&error), "cannot read the shared lists of a plugin");
        T::default()
    })
}

async fn write(client: &dyn ApiClient, plugin: &Object, record: Option<Record>) -> Result<(), ApiError> {
    let patch = Patch::merge(json!({ "status": { "sharedLists": record } }));
    let patch = patch.if_unchanged(plugin.meta().resource_version);
    Api::<Plugin>::all(client).patch_status(plugin.name(), patch).await.map(drop)
}
