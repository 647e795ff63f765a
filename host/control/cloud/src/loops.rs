//! The control loops of one cloud: a queue of keys, and workers that reconcile them.
//!
//! An object gets a finalizer before anything is created for it at the provider, so nothing leaks if a master dies in
//! between.

mod attachments;
mod balancers;
mod drain;
mod finalizer;
mod instances;
mod nodes;
mod routes;
mod tokens;
mod volumes;
mod watches;

use crate::SYSTEM;
use crate::provider::{Cloud, Incomplete, Provider};
use crate::run::Options;
use crate::session::IsLeader;
use backon::{BackoffBuilder, ExponentialBuilder};
use orlop_client::write::Reference;
use orlop_client::{Api, DynamicApi, EventRecorder, EventSource, Occurrence, RateLimits, WorkQueue};
use orlop_types::core::v1::Namespace;
use orlop_types::orlop::NodeGroup;
use orlop_types::resources::PLUGINS;
use orlop_types::{HasMetadata, Kind};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use watches::{WatchedObjects, Watcher};

/// Operations of one cloud that run at once.
const WORKERS: usize = 4;
/// How often to check for external changes at the provider.
const RESYNC: Duration = Duration::from_secs(300);
/// The built-in plugin that scales NodeGroups.
const AUTOSCALER: &str = "cluster-autoscaler";

/// A unit of work.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Key {
    /// The mapping of nodes to instances.
    Nodes,
    Routes,
    /// The load balancers, whose targets have changed.
    Balancers,
    /// Credentials have changed, so failed keys are retried.
    Failures,
    /// A NodeGroup exists.
    Autoscaler,
    Instance(String),
    Service(String, String),
    Claim(String, String),
    Volume(String),
    Attachment(String),
}

/// When to reconcile again if nothing changes.
type Requeue = Result<Option<Duration>, Incomplete>;

/// What the loops share.
struct Loops {
    provider: Provider,
    options: Options,
    caches: WatchedObjects,
    queue: WorkQueue<Key>,
    events: EventRecorder,
    /// `NAME.cloud.orlop.dev`: the provisioner of its volumes.
    domain: String,
    /// `cloud.orlop.dev/NAME`: its finalizer, and the class of its load balancers.
    mark: String,
    /// Held from when the provider chooses a machine until the choice is recorded.
    choosing: tokio::sync::Mutex<()>,
    /// For each unfinished key, the number of consecutive attempts and what it waited for, or `None` if it failed.
    stopped: Mutex<HashMap<Key, (u32, Option<String>)>>,
}

/// Runs until it is dropped; `cancel` ends its watches.
pub(crate) async fn run(options: Options, cloud: Arc<Cloud>, leads: IsLeader, cancel: CancellationToken) {
    let cluster = loop {
        if let Ok(Some(namespace)) = Api::<Namespace>::all(&*options.client).get_opt(SYSTEM).await {
            break namespace.uid().replace('-', "").chars().take(12).collect();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    tracing::info!(plugin = cloud.name, "started the cloud controller");
    let source = EventSource { component: crate::COMPONENT.to_owned(), host: String::new() };
    let (events, writing) = EventRecorder::new(options.client.clone(), source);
    let queue = WorkQueue::new(RateLimits::default());
    let (domain, mark) =
        (format!("{}.cloud.orlop.dev", cloud.name), format!("cloud.orlop.dev/{}", cloud.name));
    let caches =
        Watcher { options: &options, queue: &queue, cancel: &cancel }.start(&cloud, &domain, &mark).await;
    let provider = Provider { cloud, leads, cluster };
    let (choosing, stopped) = Default::default();
    let loops = Loops { provider, options, caches, queue, events, domain, mark, choosing, stopped };
    loops.queue.add(Key::Nodes);
    loops.queue.add(Key::Routes);
    tokio::join!(writing, futures::future::join_all((0..WORKERS).map(|_| loops.work())));
}

/// Returns the backoff after `times` consecutive unfinished attempts.
fn pause(times: u32, failed: bool) -> Duration {
    let (first, factor, longest) = if failed { (2, 2.0, 300) } else { (1, 1.3, 15) };
    let longest = Duration::from_secs(longest);

    let pauses = ExponentialBuilder::new().with_min_delay(Duration::from_secs(first)).with_factor(factor);
    let mut growing =
        pauses.without_max_times().without_max_delay().build().take_while(|pause| *pause < longest);
    growing.nth(times as usize).unwrap_or(longest)
}

/// Returns what an Event about the object refers to.
fn reference<K: Kind + HasMetadata>(kind: &str, object: &K) -> Reference {
    Reference {
        api_version: K::RESOURCE.api_version(),
        kind: kind.to_owned(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        ..Reference::default()
    }
}

impl Loops {
    fn api<K: Kind>(&self) -> Api<'_, K> {
        Api::all(&*self.options.client).with_field_manager(crate::COMPONENT)
    }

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

    fn back_off(&self, key: &Key, stop: &Incomplete) -> Duration {
        let awaited = match stop {
            Incomplete::Stale => return Duration::from_millis(50),
            // A different message counts as progress.
            Incomplete::Wait(what) => Some(what.clone()),
            Incomplete::Failed(cause) => {
                tracing::warn!(plugin = self.name(), ?key, cause, "cloud reconciliation failed");
                None
            }
        };
        let mut stopped = self.stopped.lock();
        let before = stopped.get(key).filter(|(_, was)| *was == awaited).map_or(0, |(times, _)| *times);
        let pause = pause(before, awaited.is_none());
        stopped.insert(key.clone(), (before.saturating_add(1), awaited));
        pause
    }

    async fn reconcile(&self, key: &Key) -> Requeue {
        match key {
            Key::Nodes => self.report_plugin_failure("ListInstancesFailed", self.nodes().await).await,
            Key::Routes => self.report_plugin_failure("FailedToCreateRoute", self.routes().await).await,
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

    /// Loads the autoscaler when it is first needed. An existing Plugin is left alone, even if it was replaced or
    /// disabled.
    async fn autoscaler(&self) -> Requeue {
        if self.api::<NodeGroup>().undecoded().list().await?.is_empty() {
            return Ok(None);
        }

        if self.plugins().get_opt(AUTOSCALER).await?.is_none() {
            let plugin = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin",
                "metadata": { "name": AUTOSCALER, "labels": { "orlop.dev/builtin": "true" } },
                "spec": { "source": { "builtin": AUTOSCALER } } });
            self.plugins().create(&plugin).await?;
        }
        Ok(Some(RESYNC))
    }

    fn plugins(&self) -> DynamicApi<'_> {
        Api::dynamic(&*self.options.client, &PLUGINS, "").with_field_manager(crate::COMPONENT)
    }

    fn record(&self, about: Reference, level: &str, reason: &str, message: &str) {
        self.events.record(Occurrence {
            about,
            kind: level.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }

    /// Returns the result unchanged, and records an Event if it is a failure.
    fn report_failure<T>(
        &self,
        about: Reference,
        reason: &str,
        result: Result<T, Incomplete>,
    ) -> Result<T, Incomplete> {
        if let Err(Incomplete::Failed(cause)) = &result {
            self.record(about, "Warning", reason, cause);
        }
        result
    }

    /// Like [`Self::report_failure`], with the Plugin as the Event's object.
    async fn report_plugin_failure(&self, reason: &str, result: Requeue) -> Requeue {
        if !matches!(result, Err(Incomplete::Failed(_))) {
            return result;
        }
        let Some(plugin) = self.plugins().get_opt(self.name()).await? else { return result };

        let about = Reference {
            api_version: PLUGINS.api_version(),
            kind: "Plugin".to_owned(),
            name: plugin.name().to_owned(),
            uid: plugin.uid().to_owned(),
            ..Reference::default()
        };
        self.report_failure(about, reason, result)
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
