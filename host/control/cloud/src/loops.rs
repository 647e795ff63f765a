//! The loops of one cloud: a queue of keys, and workers that bring what a key names to what it should be.
//!
//! Whatever is made at the provider is preceded by a finalizer on the object that it is for, so that nothing is forgotten there
//! when a master dies between the two.

mod balancers;
mod drain;
mod instances;
mod nodes;
mod tokens;
mod volumes;
mod watches;

use crate::api::{Api, GROUPS, NAMESPACES, PLUGINS, SYSTEM};
use crate::gateway::{Gateway, Leads};
use crate::provider::{Cloud, Provider, Stop};
use crate::run::Options;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::write::Reference;
use orlop_client::{EventRecorder, EventSource, Occurrence, RateLimits, ResourceRef, WorkQueue};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use watches::Caches;

/// Operations of one cloud that run at once.
const WORKERS: usize = 4;
/// How often it is looked whether somebody has changed something at the provider.
const RESYNC: Duration = Duration::from_secs(300);
/// The built-in plugin that decides about NodeGroups.
const AUTOSCALER: &str = "cluster-autoscaler";

/// Something to look at.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Key {
    /// Which nodes are which instances.
    Nodes,
    Routes,
    /// The load balancers, whose targets have changed.
    Balancers,
    /// Credentials have changed, so that what has failed may work now.
    Failures,
    /// There is a NodeGroup.
    Autoscaler,
    Instance(String),
    Service(String, String),
    Claim(String, String),
    Volume(String),
    Attachment(String),
}

/// When to look again, where nothing changes.
type Again = Result<Option<Duration>, Stop>;

/// What the loops share.
struct Loops {
    api: Api,
    provider: Provider,
    options: Options,
    caches: Caches,
    queue: WorkQueue<Key>,
    events: EventRecorder,
    /// `NAME.cloud.orlop.dev`: the provisioner of its volumes.
    domain: String,
    /// `cloud.orlop.dev/NAME`: its finalizer, and the class of its load balancers.
    mark: String,
    /// Held while the provider chooses a machine, until the choice is written down.
    choosing: tokio::sync::Mutex<()>,
    /// How often in a row each key was not done, and what it waited for; nothing where it failed.
    stopped: Mutex<HashMap<Key, (u32, Option<String>)>>,
}

/// Runs until it is dropped; `cancel` ends its watches.
pub(crate) async fn run(
    api: Api,
    options: Options,
    cloud: Arc<Cloud>,
    leads: Leads,
    cancel: CancellationToken,
) {
    let cluster = loop {
        if let Ok(Some(namespace)) = api.get(&NAMESPACES, "", SYSTEM).await {
            break namespace.uid().replace('-', "").chars().take(12).collect();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    tracing::info!(plugin = cloud.name, "working for a cloud");
    let source = EventSource { component: crate::COMPONENT.to_owned(), host: String::new() };
    let (events, writing) = EventRecorder::new(api.0.clone(), source);
    let queue = WorkQueue::new(RateLimits::default());
    let (domain, mark) =
        (format!("{}.cloud.orlop.dev", cloud.name), format!("cloud.orlop.dev/{}", cloud.name));
    let caches = Caches::start(&options, &cloud, (&domain, &mark), &queue, &cancel).await;
    let gateway = Arc::new(Gateway::new(&cloud.endpoints, api.0.clone(), leads));
    let provider = Provider { cloud, gateway, cluster };
    let (choosing, stopped) = Default::default();
    let loops = Loops { api, provider, options, caches, queue, events, domain, mark, choosing, stopped };
    loops.queue.add(Key::Nodes);
    loops.queue.add(Key::Routes);
    tokio::join!(writing, futures::future::join_all((0..WORKERS).map(|_| loops.work())));
}

/// How long to wait after a key was not done so often in a row.
fn pause(times: u32, failed: bool) -> Duration {
    let (first, factor, longest) = if failed { (2.0, 2.0_f64, 300.0) } else { (1.0, 1.3, 15.0) };
    Duration::from_secs_f64((first * factor.powf(f64::from(times))).min(longest))
}

impl Loops {
    fn name(&self) -> &str {
        &self.provider.cloud.name
    }

    async fn work(&self) {
        while let Some(key) = self.queue.get().await {
            let again = match self.reconcile(&key).await {
                Ok(again) => {
                    self.stopped.lock().remove(&key);
                    again
                }
                Err(stop) => Some(self.back_off(&key, &stop)),
            };
            if let Some(again) = again {
                self.queue.add_after(key.clone(), again);
            }
            self.queue.done(&key);
        }
    }

    fn back_off(&self, key: &Key, stop: &Stop) -> Duration {
        let awaited = match stop {
            Stop::Stale => return Duration::from_millis(50),
            // Other words are progress.
            Stop::Wait(what) => Some(what.clone()),
            Stop::Failed(why) => {
                tracing::warn!(plugin = self.name(), ?key, why, "the cloud is not as it should be");
                None
            }
        };
        let mut stopped = self.stopped.lock();
        let before = stopped.get(key).filter(|(_, was)| *was == awaited).map_or(0, |(times, _)| *times);
        let pause = pause(before, awaited.is_none());
        stopped.insert(key.clone(), (before.saturating_add(1), awaited));
        pause
    }

    async fn reconcile(&self, key: &Key) -> Again {
        match key {
            Key::Nodes => self.of_plugin("ListInstancesFailed", self.nodes().await).await,
            Key::Routes => self.of_plugin("FailedToCreateRoute", self.routes().await).await,
            Key::Balancers => self.balancers(),
            Key::Failures => {
                self.stopped.lock().drain().for_each(|(key, _)| self.queue.add(key));
                Ok(None)
            }
            Key::Autoscaler => self.autoscaler().await,
            Key::Instance(name) => self.instance(name).await,
            Key::Service(namespace, name) => self.service(namespace, name).await,
            Key::Claim(namespace, name) => self.claim(namespace, name).await,
            Key::Volume(name) => self.volume(name).await,
            Key::Attachment(name) => self.attachment(name).await,
        }
    }

    /// The autoscaler is loaded once it has something to decide. One that is there, replaced or switched off, stays as it is.
    async fn autoscaler(&self) -> Again {
        let is_needed =
            !self.api.0.list(&GROUPS, &orlop_client::ListOptions::default()).await?.items.is_empty();
        if is_needed && self.api.get(&PLUGINS, "", AUTOSCALER).await?.is_none() {
            let plugin = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin",
                "metadata": { "name": AUTOSCALER, "labels": { "orlop.dev/builtin": "true" } },
                "spec": { "source": { "builtin": AUTOSCALER } } });
            self.api.create(ResourceRef::new(&PLUGINS, "", ""), &plugin).await?;
        }
        Ok(is_needed.then_some(RESYNC))
    }

    fn record(&self, (gvr, kind): (&Gvr, &str), object: &Object, level: &str, reason: &str, message: String) {
        let group = if gvr.group.is_empty() { String::new() } else { format!("{}/", gvr.group) };
        self.events.record(Occurrence {
            about: Reference {
                api_version: format!("{group}{}", gvr.version),
                kind: kind.to_owned(),
                namespace: object.namespace().to_owned(),
                name: object.name().to_owned(),
                uid: object.uid().to_owned(),
                ..Reference::default()
            },
            kind: level.to_owned(),
            reason: reason.to_owned(),
            message,
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }

    /// Passes a result on, and tells of its failure in an Event.
    fn told<T>(
        &self,
        about: (&Gvr, &str),
        object: &Object,
        reason: &str,
        result: Result<T, Stop>,
    ) -> Result<T, Stop> {
        if let Err(Stop::Failed(why)) = &result {
            self.record(about, object, "Warning", reason, why.clone());
        }
        result
    }

    /// The same for what has no object but the plugin's.
    async fn of_plugin(&self, reason: &str, result: Again) -> Again {
        if matches!(result, Err(Stop::Failed(_)))
            && let Some(plugin) = self.api.get(&PLUGINS, "", self.name()).await?
        {
            return self.told((&PLUGINS, "Plugin"), &plugin, reason, result);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_their_limit() {
        let seconds = |times, failed| pause(times, failed).as_secs();
        assert_eq!([0, 1, 2, 20, u32::MAX].map(|n| seconds(n, true)), [2, 4, 8, 300, 300]);
        assert_eq!([0, 20, u32::MAX].map(|n| seconds(n, false)), [1, 15, 15]);
    }
}
