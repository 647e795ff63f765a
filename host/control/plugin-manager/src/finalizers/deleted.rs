//! Keeps the `status.finalizers` of a deleted Plugin in a ConfigMap, until no object has them stranded.
//!
//! Every master that sees the deletion creates the ConfigMap, so that it does not depend on the leader. A finalizer on the
//! Plugin would keep the plugin running.

use super::holders::{Remedy, Stranded};
use super::tracker::Tracker;
use super::{Finalizer, of_set, recorded};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, Delta, EventRecorder, Informer, ListOptions, PatchType, ResourceRef,
    WriteOptions,
};
use orlop_plugin::Kind;
use orlop_plugin_set::PluginProvider;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

static CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");
const NAMESPACE: &str = "kube-system";
/// `orlop doctor` also selects the ConfigMaps by this label.
const LABEL: &str = "orlop.dev/stranded-finalizers";

/// How often failed writes are retried, and the leadership and the active plugins are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct DeletedPlugins {
    /// The ConfigMaps to create.
    unsaved: Mutex<Vec<Value>>,
    changed: Arc<Notify>,
}

impl DeletedPlugins {
    /// Notes a change of a Plugin.
    pub(crate) fn observe(&self, delta: &Delta) {
        let is_deleted = |old: &&Object| delta.new.as_ref().is_none_or(|new| new.uid() != old.uid());
        let Some(plugin) = delta.old.as_deref().filter(is_deleted) else { return };
        let finalizers = recorded(&plugin.value_at("status"), &plugin.value_at("spec.namespaces"));
        if finalizers.is_empty() {
            return;
        }

        self.unsaved.lock().push(json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": format!("orlop-finalizers-{}", plugin.uid()), "labels": { LABEL: "true" } },
            "data": { "plugin": plugin.name(), "finalizers": json!(finalizers).to_string() },
        }));
        self.changed.notify_one();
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
                let records = if leads { cache.list() } else { Vec::new() };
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
        for record in unsaved {
            let at = ResourceRef::new(&CONFIG_MAPS, NAMESPACE, "");
            let created = client.create(at, record.to_string().into(), &WriteOptions::default()).await;
            if let Some(error) = created.err().filter(|error| !error.is(Reason::AlreadyExists)) {
                let plugin = text(&record["data"]["plugin"]);
                tracing::warn!(plugin, %error, "cannot record the finalizers of a deleted plugin");
                self.unsaved.lock().push(record);
            }
        }
    }
}

fn finalizers(record: &Object) -> serde_json::Result<Vec<Finalizer>> {
    serde_json::from_str(text(&record.value_at("data.finalizers")))
}

fn stranded(record: &Object, plugins: &impl PluginProvider) -> Vec<Stranded> {
    let declared = of_set(&plugins.sets().borrow(), None);
    let stranded = |finalizer: Finalizer| Stranded {
        plugin: text(&record.value_at("data.plugin")).to_owned(),
        uid: record.uid().to_owned(),
        handled: finalizer.handled_in(&declared),
        finalizer,
        remedy: Remedy::Install,
    };
    // `update` reports a record that cannot be parsed.
    finalizers(record).into_iter().flatten().map(stranded).collect()
}

/// Writes the message for `orlop doctor`, or deletes a record that has no use any more.
async fn update(client: &dyn ApiClient, record: &Object, tracker: &Tracker) -> Result<(), ApiError> {
    let summary = tracker.summary(record.uid());
    let at = ResourceRef::new(&CONFIG_MAPS, NAMESPACE, record.name());

    let result = match finalizers(record) {
        Err(error) => {
            let name = record.name();
            let message = format!(
                "`finalizers` in the ConfigMap {NAMESPACE}/{name} is invalid: {error}; correct it, or delete the ConfigMap"
            );
            set_message(client, record, Some(&message)).await
        }
        Ok(all) if !all.is_empty() && summary.gone.len() == all.len() => {
            client.delete(at, &DeleteOptions::default()).await
        }
        Ok(_) if summary.is_pending => Ok(()),
        Ok(_) => set_message(client, record, summary.message.as_deref()).await,
    };
    result.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}

async fn set_message(client: &dyn ApiClient, record: &Object, message: Option<&str>) -> Result<(), ApiError> {
    if record.value_at("data.message") == json!(message) {
        return Ok(());
    }

    let at = ResourceRef::new(&CONFIG_MAPS, NAMESPACE, record.name());
    let patch = json!({ "data": { "message": message } });
    client.patch(at, PatchType::Merge, patch.to_string().into(), &WriteOptions::default()).await.map(drop)
}
