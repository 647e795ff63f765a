//! The informers, work queues and workers that all simulated nodes share.

use crate::addresses::{self, Allocator};
use crate::{SIMULATED_LABEL, load_balancer, node, pod, volume};
use orlop_apimachinery::local_path::{CREATE_ON, REMOVE_ON};
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::informer::{Handler, Key};
use orlop_client::{
    Api, ApiClient, ApiError, Cache, DeleteOptions, DynamicApi, EventRecorder, EventSource, Informer,
    ListOptions, RateLimits, WorkQueue,
};
use orlop_types::resources::{
    ADDRESS_POOLS, CONFIG_MAPS, NODES, PERSISTENT_VOLUMES, PODS, SECRETS, SERVICES,
};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) const FIELD_MANAGER: &str = "simulated-nodes";

pub(crate) const BY_ADDRESS: &str = "address";
pub(crate) const BY_NODE: &str = "node";
const BY_REFERENCE: &str = "reference";

/// The number of concurrent requests for each kind of object.
pub(crate) const WORKERS: usize = 16;
/// The rate is shared by all nodes, and conflicts with controllers are common.
const RETRY_LIMITS: RateLimits = RateLimits {
    base: Duration::from_millis(5),
    max: Duration::from_secs(10),
    per_second: 1000.0,
    burst: 1000.0,
};
/// An object is reported once, after this many failures in a row.
const FAILURES_BEFORE_WARNING: u32 = 8;

/// The result of a sync: when to repeat it even if nothing changes.
pub(crate) type Synced = Result<Option<Duration>, ApiError>;

/// Each kind has its own queue and workers, so that many pods cannot delay the heartbeats.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Node,
    Lease,
    Pod,
    Volume,
    Service,
}

const KINDS: [Kind; 5] = [Kind::Node, Kind::Lease, Kind::Pod, Kind::Volume, Kind::Service];

#[derive(Clone)]
struct Queues([WorkQueue<Key>; KINDS.len()]);

impl Queues {
    fn new() -> Self {
        Self(KINDS.map(|_| WorkQueue::new(RETRY_LIMITS)))
    }

    fn of(&self, kind: Kind) -> &WorkQueue<Key> {
        &self.0[kind as usize]
    }

    fn add<'a>(&self, kind: Kind, objects: impl IntoIterator<Item = &'a Arc<Object>>) {
        for object in objects {
            self.of(kind).add((object.namespace().into(), object.name().into()));
        }
    }

    /// Queues each changed object.
    fn on_change(&self, kind: Kind) -> Handler {
        let queues = self.clone();
        Box::new(move |delta| queues.add(kind, &delta.new))
    }

    /// Queues the Lease, pods and volumes of a node that starts or recovers.
    fn on_node_start(&self, pods: Cache, volumes: Cache) -> Handler {
        let queues = self.clone();
        Box::new(move |delta| {
            let Some(new) = &delta.new else { return };
            if node::working_address(new) != delta.old.as_deref().and_then(node::working_address) {
                queues.add(Kind::Lease, [new]);
                queues.add(Kind::Pod, &pods.by_index(BY_NODE, new.name()));
                queues.add(Kind::Volume, &volumes.by_index(BY_NODE, new.name()));
            }
        })
    }

    /// Queues the pending pods that need a ConfigMap or Secret.
    fn on_source_change(&self, pods: Cache) -> Handler {
        let queues = self.clone();
        Box::new(move |delta| {
            let Some(source) = &delta.new else { return };
            let reference = format!("{}/{}", source.namespace(), source.name());
            queues.add(Kind::Pod, &pods.by_index(BY_REFERENCE, &reference));
        })
    }

    fn on_pool_deletion(&self, services: Cache) -> Handler {
        let queues = self.clone();
        Box::new(move |delta| {
            if delta.new.is_none() {
                queues.add(Kind::Service, &services.list());
            }
        })
    }
}

/// What a sync reads and writes through.
pub(crate) struct Context {
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) events: EventRecorder,
    /// Only the simulated ones.
    pub(crate) nodes: Cache,
    pub(crate) pods: Cache,
    pub(crate) config_maps: Cache,
    pub(crate) secrets: Cache,
    pub(crate) ignores_missing_secrets: bool,
    pub(crate) address_pools: Cache,
    volumes: Cache,
    services: Cache,
    pub(crate) node_addresses: Allocator,
    pub(crate) pod_addresses: Allocator,
    queues: Queues,
}

impl Context {
    /// Starts the informers.
    pub(crate) fn start(
        client: Arc<dyn ApiClient>,
        ignores_missing_secrets: bool,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Arc<Self> {
        let queues = Queues::new();
        let all = |gvr: &Gvr| Informer::new(client.clone(), gvr.clone(), ListOptions::default());
        let run = |informer: Informer, handler: Handler| {
            let (cache, task) = informer.with_handler(handler).start(cancel.clone());
            tracker.spawn(task);
            cache
        };

        let bound = ListOptions { field_selector: "spec.nodeName!=".to_owned(), ..ListOptions::default() };
        let pods = Informer::new(client.clone(), PODS.clone(), bound)
            .with_index(BY_NODE, Box::new(|pod| field(pod, "spec.nodeName")))
            .with_index(BY_ADDRESS, Box::new(|pod| field(pod, "status.podIP")))
            .with_index(BY_REFERENCE, Box::new(pod::pending_references));
        let pods = run(pods, queues.on_change(Kind::Pod));

        let volumes = all(&PERSISTENT_VOLUMES).with_index(BY_NODE, Box::new(requested_nodes));
        let volumes = run(volumes, queues.on_change(Kind::Volume));
        let services = run(all(&SERVICES), queues.on_change(Kind::Service));

        let simulated =
            ListOptions { label_selector: format!("{SIMULATED_LABEL}=true"), ..ListOptions::default() };
        let nodes = Informer::new(client.clone(), NODES.clone(), simulated)
            .with_index(
                BY_ADDRESS,
                Box::new(|it| node::address(it).iter().map(ToString::to_string).collect()),
            )
            .with_handler(queues.on_node_start(pods.clone(), volumes.clone()));

        let source = EventSource { component: "kubelet".to_owned(), host: String::new() };
        let (events, writer) = EventRecorder::new(client.clone(), source);
        tracker.spawn(cancel.clone().run_until_cancelled_owned(writer));

        Arc::new(Self {
            nodes: run(nodes, queues.on_change(Kind::Node)),
            config_maps: run(all(&CONFIG_MAPS), queues.on_source_change(pods.clone())),
            secrets: run(all(&SECRETS), queues.on_source_change(pods.clone())),
            address_pools: run(all(&ADDRESS_POOLS), queues.on_pool_deletion(services.clone())),
            node_addresses: Allocator::new(addresses::NODES),
            pod_addresses: Allocator::new(addresses::PODS),
            ignores_missing_secrets,
            client,
            events,
            pods,
            volumes,
            services,
            queues,
        })
    }

    /// Waits for the caches in which a missing object has a meaning. Returns `false` if they were cancelled.
    pub(crate) async fn synced(&self) -> bool {
        let caches = [&self.nodes, &self.pods, &self.config_maps, &self.secrets, &self.address_pools];
        !futures::future::join_all(caches.map(Cache::synced)).await.contains(&false)
    }

    pub(crate) fn start_workers(self: &Arc<Self>, tracker: &TaskTracker, cancel: &CancellationToken) {
        for kind in KINDS.repeat(WORKERS) {
            tracker.spawn(cancel.clone().run_until_cancelled_owned(self.clone().work(kind)));
        }
    }

    async fn work(self: Arc<Self>, kind: Kind) {
        let queue = self.queues.of(kind);
        while let Some(key) = queue.get().await {
            match self.sync(kind, &key).await {
                Ok(repeat) => {
                    queue.forget(&key);
                    if let Some(delay) = repeat {
                        queue.add_after(key.clone(), delay);
                    }
                }
                Err(error) => {
                    queue.add_rate_limited(key.clone());
                    if queue.num_requeues(&key) == FAILURES_BEFORE_WARNING {
                        let (namespace, name) = &key;
                        let error = ErrorChain(&error);
                        tracing::warn!(?kind, %namespace, %name, %error, "cannot update a simulated object");
                    }
                }
            }

            queue.done(&key);
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn sync(&self, kind: Kind, (namespace, name): &Key) -> Synced {
        let cache = match kind {
            Kind::Node | Kind::Lease => &self.nodes,
            Kind::Pod => &self.pods,
            Kind::Volume => &self.volumes,
            Kind::Service => &self.services,
        };
        let Some(object) = cache.get(namespace, name) else { return Ok(None) };

        match kind {
            Kind::Node => node::sync(self, &object).await,
            Kind::Lease => node::renew_lease(self, &object).await,
            Kind::Pod => pod::sync(self, &object).await,
            Kind::Volume => volume::sync(self, &object).await,
            Kind::Service => load_balancer::sync(self, &object).await,
        }
    }

    /// Returns the address of a node if it is simulated and has not failed.
    pub(crate) fn working_node(&self, name: &str) -> Option<std::net::Ipv4Addr> {
        node::working_address(&*self.nodes.get("", name)?)
    }

    /// Deletes an object without a grace period, unless it is gone or its name has been reused. Finalizers stay.
    pub(crate) async fn delete(&self, gvr: &Gvr, object: &Object) -> Result<(), ApiError> {
        let options = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::if_uid(object.uid()) };

        match DynamicApi::dynamic(&*self.client, gvr, object.namespace())
            .delete_with(object.name(), &options)
            .await
        {
            Err(error) if !error.is_conflict() => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns a client that writes as the simulation's field manager.
    pub(crate) fn api<'a, K: orlop_types::Kind>(&'a self, namespace: &'a str) -> Api<'a, K> {
        Api::namespaced(&*self.client, namespace).with_field_manager(FIELD_MANAGER)
    }
}

/// An index runs twice for each change of each pod, so it reads one field from the text instead of decoding a view.
fn field(object: &Object, path: &str) -> Vec<String> {
    object.value_at(path).as_str().map(str::to_owned).into_iter().collect()
}

fn requested_nodes(volume: &Object) -> Vec<String> {
    [CREATE_ON, REMOVE_ON].iter().filter_map(|label| volume.label(label)).map(str::to_owned).collect()
}
