//! Keeps the `status.finalizers` of a deleted Plugin in a ConfigMap, until no object has them stranded.
//!
//! Every master that sees the deletion creates the ConfigMap, so that it does not depend on the leader. A finalizer on the
//! Plugin would keep the plugin running.

use super::holders::{Remedy, Stranded};
use super::of_set;
use super::tracker::Tracker;
use orlop_apimachinery::{ErrorChain, Object, Reason};
use orlop_client::{Api, ApiClient, ApiError, Cache, Delta, EventRecorder, Informer, ListOptions, Patch};
use orlop_plugin::Kind;
use orlop_plugin_api::{Finalizer, Plugin};
use orlop_plugin_set::PluginProvider;
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use orlop_types::resources::CONFIG_MAPS;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const NAMESPACE: &str = "kube-system";
/// `orlop doctor` also selects the ConfigMaps by this label.
const LABEL: &str = "orlop.dev/stranded-finalizers";

/// How often failed writes are retried, and the leadership and the active plugins are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct DeletedPlugins {
    /// The Plugins whose ConfigMaps do not exist yet.
    unsaved: Mutex<Vec<Plugin>>,
    changed: Arc<Notify>,
}

impl DeletedPlugins {
    /// Notes a change of a Plugin.
    pub(crate) fn observe(&self, delta: &Delta) {
        let is_deleted = |old: &&Object| delta.new.as_ref().is_none_or(|new| new.uid() != old.uid());
        let Some(plugin) = delta.old.as_deref().filter(is_deleted) else { return };
        match Plugin::decode(plugin) {
            Ok(plugin) if plugin.status.finalizers.is_empty() => {}
            Ok(plugin) => {
                self.unsaved.lock().push(plugin);
                self.changed.notify_one();
            }
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "cannot record the finalizers of a deleted plugin")
            }
        }
    }

    /// Maintains the ConfigMaps until `cancel` fires.
    pub(crate) async fn run(
        &self,
        plugins: &impl PluginProvider,
        client: Arc<dyn ApiClient>,
        events: EventRecorder,
        cancel: CancellationToken,
    ) {
        let changed = self.changed.clone();
        let options = ListOptions {
            namespace: NAMESPACE.to_owned(),
            label_selector: LABEL.to_owned(),
            ..ListOptions::default()
        };
        let informer = Informer::new(client.clone(), CONFIG_MAPS.clone(), options);
        let (cache, following) = informer.with_handler(Box::new(move |_| changed.notify_one())).start(cancel);

        let mut tracker = Tracker::new(client.clone(), events, self.changed.clone());
        let reconciling = async {
            loop {
                self.save(&*client).await;

                let leads = *plugins.complete().borrow() && plugins.leads_for(Kind::Controller);
                let records = if leads { records(&cache) } else { Vec::new() };
                tracker.follow(records.iter().flat_map(|record| stranded(record, plugins)).collect());
                for record in &records {
                    if let Err(error) = update(&*client, record, &tracker).await {
                        tracing::warn!(name = record.name(), %error, "cannot update the finalizers of a deleted plugin");
                    }
                }

                let is_idle = cache.is_empty() && self.unsaved.lock().is_empty();
                tokio::select! {
                    () = self.changed.notified() => {}
                    () = sleep(POLL_INTERVAL), if !is_idle => {}
                }
            }
        };
        tokio::select! {
            () = following => {}
            () = reconciling => {}
        }
    }

    async fn save(&self, client: &dyn ApiClient) {
        let unsaved = std::mem::take(&mut *self.unsaved.lock());
        for plugin in unsaved {
            let record = json!({
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": { "name": format!("orlop-finalizers-{}", plugin.uid()), "labels": { LABEL: "true" } },
                "data": { "plugin": plugin.name(), "finalizers": json!(plugin.recorded_finalizers()).to_string() },
            });

            let created = Api::<ConfigMap>::namespaced(client, NAMESPACE).create(&record).await;
            if let Some(error) = created.err().filter(|error| !error.is(Reason::AlreadyExists)) {
                tracing::warn!(plugin = plugin.name(), %error, "cannot record the finalizers of a deleted plugin");
                self.unsaved.lock().push(plugin);
            }
        }
    }
}

fn records(cache: &Cache) -> Vec<ConfigMap> {
    let mut records = Vec::new();
    for object in cache.list() {
        match ConfigMap::decode(&object) {
            Ok(record) => records.push(record),
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "cannot update the finalizers of a deleted plugin")
            }
        }
    }
    records
}

fn entry<'a>(record: &'a ConfigMap, key: &str) -> Option<&'a str> {
    record.data.as_ref()?.get(key).map(String::as_str)
}

fn finalizers(record: &ConfigMap) -> serde_json::Result<Vec<Finalizer>> {
    serde_json::from_str(entry(record, "finalizers").unwrap_or_default())
}

fn stranded(record: &ConfigMap, plugins: &impl PluginProvider) -> Vec<Stranded> {
    let declared = of_set(&plugins.sets().borrow(), None);
    let stranded = |finalizer: Finalizer| Stranded {
        plugin: entry(record, "plugin").unwrap_or_default().to_owned(),
        uid: record.uid().to_owned(),
        handled: finalizer.handled_in(&declared),
        finalizer,
        remedy: Remedy::Install,
    };
    // `update` reports a record that cannot be parsed.
    finalizers(record).into_iter().flatten().map(stranded).collect()
}

/// Writes the message for `orlop doctor`, or deletes a record that has no use any more.
async fn update(client: &dyn ApiClient, record: &ConfigMap, tracker: &Tracker) -> Result<(), ApiError> {
    let summary = tracker.summary(record.uid());

    let result = match finalizers(record) {
        Err(error) => {
            let name = record.name();
            let message = format!(
                "`finalizers` in the ConfigMap {NAMESPACE}/{name} is invalid: {error}; correct it, or delete the ConfigMap"
            );
            set_message(client, record, Some(&message)).await
        }
        Ok(all) if !all.is_empty() && summary.gone.len() == all.len() => {
            Api::<ConfigMap>::namespaced(client, NAMESPACE).delete(record.name()).await.map(drop)
        }
        Ok(_) if summary.is_pending => Ok(()),
        Ok(_) => set_message(client, record, summary.message.as_deref()).await,
    };
    result.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}

async fn set_message(
    client: &dyn ApiClient,
    record: &ConfigMap,
    message: Option<&str>,
) -> Result<(), ApiError> {
    if entry(record, "message") == message {
        return Ok(());
    }

    let patch = Patch::merge(json!({ "data": { "message": message } }));
    Api::<ConfigMap>::namespaced(client, NAMESPACE).patch(record.name(), patch).await.map(drop)
}
