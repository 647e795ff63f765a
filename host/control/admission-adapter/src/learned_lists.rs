//! Keeps the shared lists that a master has learned in `status.sharedLists` of the Plugin, so that their shares apply on
//! all masters and after a restart.
//!
//! A master adopts the recorded lists before it adds its own, so masters never undo each other's writes.

use super::PluginAdmission;
use super::chain::Link;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use orlop_apimachinery::Object;
use orlop_client::{ApiClient, ApiError, Cache, Informer, ListOptions, PatchType, ResourceRef, WriteOptions};
use orlop_plugin::Kind;
use orlop_plugin_set::object::PLUGINS;
use orlop_queries::{List, Read};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const FIELD: &str = "status.sharedLists";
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
        let index = |plugin: &Object| {
            Vec::from_iter(plugin.written(FIELD).filter(|_| is_disabled(plugin)).map(|_| DISABLED.to_owned()))
        };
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
            && let Some(record) = merge(link, &plugin)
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
fn merge(link: &Link, plugin: &Object) -> Option<Record> {
    let resolver = link.resolver.as_ref()?;
    let reads = &link.active.manifest().queries.as_ref()?.reads;

    let record = Record::deserialize(plugin.value_at(FIELD)).ok().filter(|record| record.reads == *reads);
    let mut lists = record.map(|record| record.lists).unwrap_or_default();
    resolver.share(&lists);

    let mut added = resolver.shared_lists();
    added.retain(|list| !lists.contains(list) && json!(list).to_string().len() <= MAX_QUERY_BYTES);
    if added.is_empty()
        || plugin.value_at("status.activeRevision") != link.active.number()
        || is_disabled(plugin)
    {
        return None;
    }

    lists.append(&mut added);
    Some(Record { reads: reads.clone(), lists })
}

fn is_disabled(plugin: &Object) -> bool {
    plugin.value_at("spec.enabled") == false
}

async fn write(client: &dyn ApiClient, plugin: &Object, record: Option<Record>) -> Result<(), ApiError> {
    let version = plugin.meta().resource_version.to_string();
    let patch = json!({ "metadata": { "resourceVersion": version }, "status": { "sharedLists": record } });

    let at = ResourceRef::new(&PLUGINS, "", plugin.name()).subresource("status");
    client.patch(at, PatchType::Merge, patch.to_string().into(), &WriteOptions::default()).await.map(drop)
}
