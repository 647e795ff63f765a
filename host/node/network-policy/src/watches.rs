//! Watches only the API objects that this node's rules need.

use crate::ingress::{self, IngressNode};
use crate::isolation::Shared;
use crate::model;
use crate::state::{Key, Needed};
use orlop_apimachinery::Object;
use orlop_client::{ApiClient, Cache, Delta, Informer, ListOptions};
use orlop_types::resources::{NAMESPACES, NETWORK_POLICIES, NODES, PODS};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long to wait for new watches before writing the rules without their data. An unreachable API server must not
/// prevent known policies from being enforced.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The objects of one watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Policies,
    Namespaces,
    /// Pods of this node.
    Own,
    /// Pods of one namespace.
    In(Box<str>),
    /// All pods.
    All,
    /// The nodes, whose ingress controllers count as pods.
    Nodes,
}

struct Watch {
    cache: Cache,
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

/// The running informers.
pub(crate) struct Watches {
    client: Arc<dyn ApiClient>,
    node: Arc<str>,
    shared: Arc<Shared>,
    cancel: CancellationToken,
    tracker: TaskTracker,
    running: BTreeMap<Subject, Watch>,
}

pub(crate) fn key(object: &Object) -> Key {
    (object.namespace().into(), object.name().into())
}

/// Applies a change to the state. Returns whether the state changed.
fn note(shared: &Shared, node: &str, subject: &Subject, delta: &Delta) -> bool {
    let Some(latest) = delta.latest() else { return false };
    let new = delta.new.as_deref();
    // Parse outside the lock, because parsing takes longer than the update.
    match subject {
        Subject::Policies => {
            let policy = new.map(model::policy);
            shared.state.lock().set_policy(key(latest), policy)
        }
        Subject::Namespaces => {
            shared.state.lock().set_namespace(latest.name(), new.map(|new| new.meta().labels.clone()))
        }
        Subject::Own => {
            let pod = new.and_then(model::pod);
            shared.state.lock().set_local(key(latest), pod)
        }
        Subject::Nodes => {
            let IngressNode { host, ready_ports } = new.map(IngressNode::of).unwrap_or_default();
            let mut state = shared.state.lock();
            let has_moved = latest.name() == node && state.set_own_host(host);
            state.set_ingress(latest.name(), host, ready_ports) || has_moved
        }
        Subject::In(_) | Subject::All => {
            let pod = new.and_then(model::pod);
            shared.state.lock().set_pod(key(latest), pod)
        }
    }
}

impl Watches {
    pub(crate) fn new(
        client: Arc<dyn ApiClient>,
        node: Arc<str>,
        shared: Arc<Shared>,
        cancel: CancellationToken,
    ) -> Self {
        Self { client, node, shared, cancel, tracker: TaskTracker::new(), running: BTreeMap::new() }
    }

    /// Waits until all policies are known. Returns `false` if the watch ended first.
    pub(crate) async fn policies(&mut self) -> bool {
        self.watch(Subject::Policies);
        let cache = self.running.get(&Subject::Policies).map(|watch| watch.cache.clone());
        match cache {
            Some(cache) => cache.synced().await,
            None => false,
        }
    }

    /// Waits until the pods of this node and all namespaces are known.
    pub(crate) async fn local_pods_and_namespaces(&mut self) -> bool {
        self.watch(Subject::Own);
        self.watch(Subject::Namespaces);
        // Without a master, the watch of some peers may never be complete. That must not delay every pod's rules.
        self.synced(|subject| matches!(subject, Subject::Own | Subject::Namespaces)).await
    }

    /// Watches exactly the pods that are needed. Returns whether all of them are known.
    pub(crate) async fn pods(&mut self, needed: &Needed) -> bool {
        let mut wanted: BTreeSet<Subject> = match needed {
            Needed::All => [Subject::All].into(),
            Needed::Of(namespaces) => namespaces.iter().cloned().map(Subject::In).collect(),
        };
        if wanted.contains(&Subject::All) || wanted.contains(&Subject::In(ingress::NAMESPACE.into())) {
            wanted.insert(Subject::Nodes);
        }
        let is_of_pods =
            |subject: &Subject| matches!(subject, Subject::In(_) | Subject::All | Subject::Nodes);
        let running: BTreeSet<Subject> = self.running.keys().filter(|s| is_of_pods(s)).cloned().collect();
        if running == wanted {
            return true;
        }
        wanted.difference(&running).for_each(|subject| self.watch(subject.clone()));
        let is_complete = self.synced(|_| true).await;
        for subject in running.difference(&wanted) {
            if let Some(watch) = self.running.remove(subject) {
                watch.cancel.cancel();
                // Wait for the task, so that no late event arrives after its pods are forgotten.
                let _ = watch.task.await;
            }
        }
        self.shared.state.lock().keep_pods(needed);
        is_complete
    }

    async fn synced(&self, is_needed: fn(&Subject) -> bool) -> bool {
        let all = async {
            for (_, watch) in self.running.iter().filter(|(subject, _)| is_needed(subject)) {
                watch.cache.synced().await;
            }
        };
        tokio::time::timeout(TIMEOUT, all).await.is_ok()
    }

    fn watch(&mut self, subject: Subject) {
        if self.running.contains_key(&subject) {
            return;
        }
        let mut which = ListOptions::default();
        let gvr = match &subject {
            Subject::Policies => &NETWORK_POLICIES,
            Subject::Namespaces => &NAMESPACES,
            Subject::Own => {
                which.field_selector = format!("spec.nodeName={}", self.node);
                &PODS
            }
            Subject::In(namespace) => {
                which.namespace = namespace.to_string();
                &PODS
            }
            Subject::All => &PODS,
            Subject::Nodes => &NODES,
        };
        let (shared, about) = (self.shared.clone(), subject.clone());
        let node = self.node.clone();
        let mut informer =
            Informer::new(self.client.clone(), gvr.clone(), which).with_handler(Box::new(move |delta| {
                if note(&shared, &node, &about, delta) {
                    shared.notify();
                }
            }));
        if subject == Subject::Nodes {
            // Heartbeat traffic would grow quadratically with the cluster.
            informer = informer.with_fields_of_interest(
                "metadata.annotations,spec.podCIDR,status.addresses,status.nodeInfo.kubeletVersion",
            );
        }
        let cancel = self.cancel.child_token();
        let (cache, run) = informer.start(cancel.clone());
        let task = self.tracker.spawn(run);
        self.running.insert(subject, Watch { cache, cancel, task });
    }

    /// Stops all watches.
    pub(crate) async fn end(self) {
        self.cancel.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}
