//! Simulated nodes. Each has its own certificate, connection, Lease and watches, and starts and stops its pods.

use crate::objects::{self, Stage};
use crate::wire::{Authority, User, Wire, is_race, locked};
use anyhow::{Result, bail};
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use rand::seq::IteratorRandom;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, SetOnce};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const RENEW: Duration = Duration::from_secs(10);
const REPORT: Duration = Duration::from_secs(300);
/// A watch that is not rejected within this time counts as accepted.
const TAKEN: Duration = Duration::from_millis(50);
/// Events that arrive within this time count as one write of the master.
const SAME_WRITE: Duration = Duration::from_millis(10);
/// The rarely changing resources that an agent watches in addition to its pods and its Node.
const WATCHED: [&str; 7] = [
    "/api/v1/services?",
    "/apis/orlop.dev/v1/clustercidrs?",
    "/api/v1/namespaces?",
    "/apis/networking.k8s.io/v1/networkpolicies?",
    "/apis/networking.k8s.io/v1/servicecidrs?",
    "/apis/networking.k8s.io/v1/ingresses?",
    "/apis/networking.k8s.io/v1/ingressclasses?",
];
/// What an agent watches for its routes.
const PEERS: &str = "/api/v1/nodes?orlop.dev/changed=spec.podCIDR,spec.podCIDRs,status.addresses&";
/// The Events for a container whose image is present.
const STARTING: [&str; 3] = ["Pulled", "Created", "Started"];
const SLICES: &str = "/apis/discovery.k8s.io/v1/endpointslices?orlop.dev/deltas=true&";

/// Counters across all nodes.
pub(crate) struct Tally {
    /// Nodes whose watches are all up to date.
    pub(crate) connected: AtomicU32,
    pub(crate) bound: AtomicU32,
    pub(crate) started: AtomicU32,
    /// Changes reported by watches of [`WATCHED`].
    pub(crate) told: AtomicU32,
    /// The revision at which all nodes have joined. Each node watches all Nodes from there, because one host cannot
    /// serve a full list to every node.
    pub(crate) joined: SetOnce<String>,
    /// The revision from which the nodes also watch EndpointSlices, and write Events when containers start and stop.
    pub(crate) complete: SetOnce<String>,
    /// The bytes that the watches of EndpointSlices have received.
    pub(crate) slice_bytes: AtomicU64,
    /// The times between two writes to such a watch during the churn, which bound how long a change waits.
    pub(crate) slice_pauses: Mutex<Vec<Duration>>,
    /// Watches of all Nodes or EndpointSlices that the master could not continue, which would have made an agent relist.
    pub(crate) expired: AtomicU32,
    /// Requests that failed, and the last reason.
    pub(crate) failures: Mutex<(u32, String)>,
    /// Limits concurrency, because one host cannot simulate thousands of nodes at the same instant.
    turns: Semaphore,
    dials: Semaphore,
}

pub(crate) static TALLY: Tally = Tally {
    connected: AtomicU32::new(0),
    bound: AtomicU32::new(0),
    started: AtomicU32::new(0),
    told: AtomicU32::new(0),
    joined: SetOnce::const_new(),
    complete: SetOnce::const_new(),
    slice_bytes: AtomicU64::new(0),
    slice_pauses: Mutex::new(Vec::new()),
    expired: AtomicU32::new(0),
    failures: Mutex::new((0, String::new())),
    turns: Semaphore::const_new(128),
    dials: Semaphore::const_new(128),
};

/// Returns whether a request is finished: it succeeded or lost a race.
pub(crate) fn noted<T>(outcome: Result<T>) -> bool {
    let Some(error) = outcome.err().filter(|error| !is_race(error)) else { return true };
    let mut failures = locked(&TALLY.failures);
    *failures = (failures.0 + 1, format!("{error:#}"));
    false
}

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    object: Seen<'a>,
}

#[derive(Deserialize)]
struct Seen<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata<'a> {
    namespace: &'a str,
    name: &'a str,
    uid: &'a str,
    resource_version: &'a str,
    deletion_timestamp: Option<&'a str>,
}

pub(crate) struct Pod {
    pub(crate) namespace: String,
    pub(crate) name: String,
    uid: String,
    ip: Ipv4Addr,
    /// The pod's stage and restart count; locked while the pod is being updated.
    life: tokio::sync::Mutex<(Stage, u32)>,
}

impl Pod {
    pub(crate) fn path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods/{}", self.namespace, self.name)
    }
}

pub(crate) struct Node {
    number: u32,
    name: String,
    user: User,
    wire: Mutex<Option<Wire>>,
    /// The pods by UID, and whether each was asked to terminate.
    pods: Mutex<HashMap<String, (Arc<Pod>, bool)>>,
    /// The revision that each watch has reached.
    revisions: Mutex<HashMap<String, String>>,
    addresses: AtomicU32,
    /// When cancelled, the node stops sending requests.
    pub(crate) life: CancellationToken,
}

impl Node {
    pub(crate) fn start(authority: &Authority, number: u32) -> Result<Arc<Self>> {
        let name = objects::node_name(number);
        let node = Arc::new(Self {
            number,
            user: authority.user(&format!("system:node:{name}"), "system:nodes")?,
            name,
            wire: Mutex::default(),
            pods: Mutex::default(),
            revisions: Mutex::default(),
            addresses: AtomicU32::new(0),
            life: CancellationToken::new(),
        });
        tokio::spawn(node.life.clone().run_until_cancelled_owned(node.clone().run()));
        Ok(node)
    }

    pub(crate) fn pods(&self) -> usize {
        locked(&self.pods).len()
    }

    pub(crate) fn any_pod(&self) -> Option<Arc<Pod>> {
        let pods = locked(&self.pods);
        pods.values().filter(|(_, ends)| !ends).choose(&mut rand::rng()).map(|(pod, _)| pod.clone())
    }

    async fn run(self: Arc<Self>) {
        let mut is_registered = false;
        loop {
            // An unavailable master does not count as a failed request.
            if let Err(error) = self.session(&mut is_registered).await
                && !is_registered
            {
                noted::<()>(Err(error));
            }
            locked(&self.wire).take();
            sleep(Duration::from_millis(rand::random_range(500..3_000))).await;
        }
    }

    /// Runs the node for the lifetime of one connection.
    async fn session(self: &Arc<Self>, is_registered: &mut bool) -> Result<()> {
        let turn = TALLY.dials.acquire().await?;
        let wire = self.user.connect().await?;
        if *is_registered {
            wire.call("patch", &format!("{LEASES}/{}", self.name), &objects::lease(&self.name)).await?;
        } else {
            for (path, object) in
                [("/api/v1/nodes", objects::node(self.number)), (LEASES, objects::lease(&self.name))]
            {
                wire.call("create", path, &object)
                    .await
                    .map(drop)
                    .or_else(|e| if is_race(&e) { Ok(()) } else { Err(e) })?;
            }
            *is_registered = true;
        }
        *locked(&self.wire) = Some(wire.clone());
        let own = [
            format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}&", self.name),
            format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}&", self.name),
        ];
        let paths: Vec<&str> = own.iter().map(String::as_str).chain(WATCHED).collect();
        let synced = Semaphore::new(0);
        // Unlike `try_join_all`, this polls only the watches that have received something.
        let watches: FuturesUnordered<_> =
            paths.iter().map(|path| self.follow(&wire, path, &synced)).collect();
        let watches = watches.try_collect::<()>();
        let peers = async {
            let joined = TALLY.joined.wait().await;
            locked(&self.revisions).entry(PEERS.to_owned()).or_insert_with(|| joined.clone());
            self.follow(&wire, PEERS, &Semaphore::new(0)).await
        };
        let counted = async {
            synced.acquire_many(u32::try_from(paths.len())?).await?.forget();
            drop(turn);
            let _counted = Connected::new();
            std::future::pending::<Result<()>>().await
        };
        let leases = self.every(RENEW, format!("{LEASES}/{}", self.name), || objects::lease(&self.name));
        let reports = self.every(REPORT, format!("/api/v1/nodes/{}/status", self.name), objects::heartbeat);
        tokio::try_join!(watches, peers, counted, leases, reports, follow_slices(&wire)).map(drop)
    }

    async fn every(&self, period: Duration, path: String, patch: impl Fn() -> Value) -> Result<()> {
        let mut due = Instant::now() + period.mul_f64(rand::random());
        loop {
            tokio::time::sleep_until(due).await;
            noted(self.call("patch", &path, &patch()).await);
            due = Instant::now().max(due + period);
        }
    }

    /// Acts as an informer: resumes from its last revision, and relists if that revision has expired.
    async fn follow(self: &Arc<Self>, wire: &Wire, path: &str, synced: &Semaphore) -> Result<()> {
        let mut from = locked(&self.revisions).get(path).cloned();
        let mut unsynced = Some(synced);
        loop {
            let mut lines = wire.watch(path, from.as_deref()).await?;
            let mut is_listed = from.take().is_some();
            loop {
                let mut next = std::pin::pin!(lines.next());
                // An expired revision is rejected immediately, so silence means that it was accepted.
                let line = match unsynced.filter(|_| is_listed) {
                    None => next.await?,
                    Some(synced) => match tokio::time::timeout(TAKEN, &mut next).await {
                        Ok(line) => line?,
                        Err(_) => {
                            synced.add_permits(1);
                            unsynced = None;
                            next.await?
                        }
                    },
                };
                let of_pods = path.starts_with("/api/v1/pods");
                if line.starts_with(b"{\"type\":\"ERROR\"") {
                    if path == PEERS {
                        TALLY.expired.fetch_add(1, Relaxed);
                        std::future::pending::<()>().await;
                    }
                    break;
                }
                if !is_listed && !of_pods && line.starts_with(b"{\"type\":\"ADDED\"") {
                    continue;
                }
                let event: Event<'_> = serde_json::from_slice(&line)?;
                if event.kind == "BOOKMARK" {
                    is_listed = true;
                    unsynced.take().inspect(|synced| synced.add_permits(1));
                } else if of_pods {
                    self.saw(&event);
                } else if WATCHED.contains(&path) {
                    TALLY.told.fetch_add(1, Relaxed);
                }
                if is_listed {
                    locked(&self.revisions)
                        .insert(path.to_owned(), event.object.metadata.resource_version.to_owned());
                }
            }
        }
    }

    fn saw(self: &Arc<Self>, event: &Event<'_>) {
        let seen = &event.object.metadata;
        let mut pods = locked(&self.pods);
        if event.kind == "DELETED" {
            pods.remove(seen.uid);
            return;
        }
        let (pod, ends) = pods.entry(seen.uid.to_owned()).or_insert_with(|| {
            TALLY.bound.fetch_add(1, Relaxed);
            let host = 2 + self.addresses.fetch_add(1, Relaxed) % 250;
            let pod = Arc::new(Pod {
                namespace: seen.namespace.to_owned(),
                name: seen.name.to_owned(),
                uid: seen.uid.to_owned(),
                ip: Ipv4Addr::from_bits((10 << 24) + ((self.number + 1) << 8) + host),
                life: tokio::sync::Mutex::new((Stage::Creating, 0)),
            });
            self.work(&pod, Stage::Running);
            (pod, false)
        });
        if seen.deletion_timestamp.is_some() && !std::mem::replace(ends, true) {
            self.work(pod, Stage::Stopped);
        }
    }

    async fn call(&self, verb: &'static str, path: &str, body: &Value) -> Result<Vec<u8>> {
        let Some(wire) = locked(&self.wire).clone() else { bail!("{} has no connection", self.name) };
        wire.call(verb, path, body).await
    }

    async fn insist(&self, verb: &'static str, path: &str, body: &Value) {
        while !noted(self.call(verb, path, body).await) {
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Moves a pod to a stage and reports it to the API like a real node.
    pub(crate) fn work(self: &Arc<Self>, pod: &Arc<Pod>, goal: Stage) {
        let (node, pod) = (self.clone(), pod.clone());
        tokio::spawn(self.life.clone().run_until_cancelled_owned(async move {
            let mut life = pod.life.lock().await;
            let _turn = TALLY.turns.acquire().await;
            Box::pin(node.reach(&pod, &mut life, goal)).await;
        }));
    }

    async fn record(&self, pod: &Pod, reason: &str) {
        let event = objects::event(&self.name, reason, (&pod.namespace, &pod.name, &pod.uid));
        self.insist("create", &format!("/api/v1/namespaces/{}/events", pod.namespace), &event).await;
    }

    async fn record_for_containers(&self, pod: &Pod, reasons: &[&str]) {
        let containers = if TALLY.complete.initialized() { objects::CONTAINERS.len() } else { 0 };
        for reason in reasons.repeat(containers) {
            self.record(pod, reason).await;
        }
    }

    async fn reach(&self, pod: &Pod, (stage, restarts): &mut (Stage, u32), goal: Stage) {
        let (namespace, status) = (&pod.namespace, format!("{}/status", pod.path()));
        let tell = async |stage, restarts| {
            self.insist("patch", &status, &objects::status(self.number, pod.ip, stage, restarts)).await;
        };
        match (*stage, goal) {
            (Stage::Creating, Stage::Running) => {
                tell(Stage::Creating, 0).await;
                let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid});
                let request = json!({"spec": {"expirationSeconds": 3607, "boundObjectRef": bound}});
                let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/default/token");
                self.insist("create", &path, &request).await;
                self.record_for_containers(pod, &STARTING).await;
                tell(Stage::Running, 0).await;
                TALLY.started.fetch_add(1, Relaxed);
                *stage = goal;
            }
            (Stage::Running, Stage::Crashed) => {
                tell(Stage::Crashed, *restarts).await;
                self.record(pod, "BackOff").await;
                self.record_for_containers(pod, &STARTING).await;
                *restarts += 1;
                tell(Stage::Running, *restarts).await;
            }
            (Stage::Running, Stage::Failed) => {
                tell(goal, *restarts).await;
                *stage = goal;
            }
            (_, Stage::Stopped) => {
                if *stage != Stage::Failed {
                    self.record_for_containers(pod, &["Killing"]).await;
                    tell(goal, *restarts).await;
                }
                let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod.uid}});
                self.insist("delete", &pod.path(), &options).await;
                *stage = goal;
            }
            _ => {}
        }
    }
}

/// Receives all changes of EndpointSlices, without parsing them. The watch ends only if the node falls too far behind.
async fn follow_slices(wire: &Wire) -> Result<()> {
    let mut lines = wire.watch(SLICES, Some(TALLY.complete.wait().await)).await?;
    let mut last = None;
    while let Ok(line) = lines.next().await {
        let now = Instant::now();
        if let Some(pause) = last.replace(now).map(|last| now - last).filter(|pause| *pause > SAME_WRITE) {
            locked(&TALLY.slice_pauses).push(pause);
        }
        TALLY.slice_bytes.fetch_add(line.len() as u64, Relaxed);
    }
    TALLY.expired.fetch_add(1, Relaxed);
    Ok(())
}

/// Counts a node as connected until this guard is dropped.
struct Connected;

impl Connected {
    fn new() -> Self {
        TALLY.connected.fetch_add(1, Relaxed);
        Self
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        TALLY.connected.fetch_sub(1, Relaxed);
    }
}
