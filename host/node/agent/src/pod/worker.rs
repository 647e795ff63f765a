//! The pod worker owns one pod's model, applies the actions from [`decide`] and publishes the status.
//!
//! There is one task per pod. Operations are futures that the task polls itself, so only work inside the runtime
//! outlives it. When the agent stops, the task ends and the containers keep running.

use super::actions::Outcome;
use super::actions::containers::Containers;
use super::actions::sandboxes::{self, Sandboxes};
use super::actions::start::{ContainerStarter, StartError};
use super::backoff::{self, BackOff};
use super::decide::{FORCED_GRACE_SECONDS, KillReason, decide};
use super::handle::{ApiObject, ContainerSnapshot, Failure, Handle, PodSnapshot, Update};
use super::model::{
    Image, Instance, Op, PodModel, Removal, Sandbox, StartFailure, State, Stop, StopKind, Volumes, spec_at,
    spec_of,
};
use super::probe::{self, ProbeKind, ProbeResult, ProbeState, Prober};
use super::publish::status_patch;
use super::status::{HostFacts, crash_loop_message, phase, pod_status};
use crate::admission::ResizeAdmitter;
use crate::device_health::{self, DeviceHealth};
use crate::dra::Dra;
use crate::events::{Recorder, Severity};
use crate::images::ImagePuller;
use crate::node_facts::NodeFacts;
use crate::volumes::mounted::Mounted;
use crate::volumes::{VolumeSet, follows_api};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ipnet::Ipv4Net;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::ErrorChain;
use orlop_client::ApiClient;
use orlop_client::{Api, Patch};
use orlop_types::core::v1::{Pod, PodStatus};
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

mod apply;
mod changes;
mod claims;
mod metrics;
mod outcome;
mod recovery;
mod resize;
mod status_throttle;
mod suspend;

use changes::PendingChanges;
use metrics::{Starting, Syncs};
pub(crate) use recovery::RecoveredPod;
use status_throttle::StatusThrottle;

/// The delay before retrying a failure that the pod did not cause.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
/// The longest grace period of a pod that has vanished from the API, and which therefore no quota accounts for.
const MAX_ORPHAN_GRACE_SECONDS: i64 = 3600;
/// How many containers of one pod are prepared at a time. Each holds copies of parts of the pod.
const MAX_PARALLEL_STARTS: usize = 4;

/// The parts that a worker calls. All workers of a node share one instance, and nothing else reads it.
pub(crate) struct WorkerDeps {
    pub(crate) facts: Arc<NodeFacts>,
    /// Used to write the pod's status and to delete the pod.
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) recorder: Recorder,
    pub(crate) volumes: Arc<VolumeSet>,
    pub(crate) dra: Arc<Dra>,
    pub(crate) device_health: DeviceHealth,
    pub(crate) images: Arc<ImagePuller>,
    pub(crate) sandboxes: Sandboxes,
    pub(crate) starter: ContainerStarter,
    pub(crate) containers: Arc<Containers>,
    pub(crate) prober: Prober,
    pub(crate) resize_admitter: ResizeAdmitter,
    /// How often volumes are refreshed when no watch reports a change.
    pub(crate) volume_sync_period: std::time::Duration,
    /// See [`crate::NodeConfig::routed_pod_cidr`].
    pub(crate) routed_pod_cidr: watch::Receiver<Option<Ipv4Net>>,
}

/// Runs one pod.
pub(crate) struct Worker {
    deps: Arc<WorkerDeps>,
    handle: Arc<Handle>,
    model: PodModel,
    probes: Vec<ProbeState>,
    ops: FuturesUnordered<BoxFuture<'static, Outcome>>,
    mounted: Arc<Mounted>,
    api: Option<ApiObject>,
    /// The pod had finished before this agent saw it, so its status is not written again.
    frozen: bool,
    last_status: Option<Arc<PodStatus>>,
    /// The status that is being written.
    status_sent: Option<Arc<PodStatus>>,
    throttle: StatusThrottle,
    refresh_at: Timestamp,
    refreshing: bool,
    changes: PendingChanges,
    deletion_grace: Option<i64>,
    volume_tries: u32,
    claim_failures: u32,
    starting: Starting,
    syncs: Syncs,
    start_permits: Arc<Semaphore>,
}

impl Worker {
    pub(crate) fn new(
        deps: Arc<WorkerDeps>,
        handle: Arc<Handle>,
        update: Update,
        recovered: RecoveredPod,
    ) -> Self {
        let model = PodModel::new(&handle.uid, update.pod.clone());
        let ran = !recovered.is_empty();
        let starting = if ran { Starting::default() } else { Starting::new(&handle.uid, handle.is_static) };
        let mut worker = Self {
            deps,
            handle,
            model,
            probes: Vec::new(),
            ops: FuturesUnordered::new(),
            mounted: Arc::default(),
            api: update.api.clone(),
            frozen: false,
            last_status: None,
            status_sent: None,
            throttle: StatusThrottle::default(),
            refresh_at: Timestamp::MAX,
            refreshing: false,
            changes: PendingChanges::default(),
            deletion_grace: None,
            volume_tries: 0,
            claim_failures: 0,
            starting,
            syncs: Syncs::new(!ran),
            start_permits: Arc::new(Semaphore::new(MAX_PARALLEL_STARTS)),
        };
        worker.adopt(recovered);
        if ran {
            worker.restore_resources();
        }
        worker.take_update(update, Timestamp::now());
        worker
    }

    /// Runs until the pod is removed, or until `cancel`.
    pub(crate) async fn run(mut self, cancel: CancellationToken) {
        let _suspended = self.handle.suspended.clone().drop_guard();
        let mut pod_cidr = self.deps.routed_pod_cidr.clone();
        loop {
            if self.handle.suspend_within.get().is_some() {
                return self.suspend(cancel).await;
            }
            let now = Timestamp::now();
            self.take_inbox(now);
            self.check_address(*pod_cidr.borrow_and_update());
            let wake = self.step(now);
            if self.model.removal == Removal::Done {
                return;
            }
            let wait = async {
                match wake {
                    Some(at) => {
                        let left = at.duration_since(Timestamp::now());
                        tokio::time::sleep(std::time::Duration::try_from(left).unwrap_or_default()).await;
                    }
                    None => std::future::pending().await,
                }
            };
            let outcome = tokio::select! {
                () = cancel.cancelled() => return,
                () = self.handle.wake.notified() => None,
                Ok(()) = pod_cidr.changed() => None,
                outcome = self.ops.next(), if !self.ops.is_empty() => outcome,
                () = wait => None,
            };
            if let Some(outcome) = outcome {
                self.take_outcome(outcome, Timestamp::now());
            }
        }
    }

    /// Decides and applies actions until there are no more. Returns when to run again.
    fn step(&mut self, now: Timestamp) -> Option<Timestamp> {
        let mut wake;
        let mut rounds = 0;
        self.model.advance_epoch();
        self.require_new_volumes();
        if self.changes.deliver(&mut self.model, self.refreshing, now) && follows_api(&self.model.pod) {
            self.refresh_at = now;
        }
        loop {
            self.run_probes(now);
            let plan = decide(&self.model, now);
            wake = plan.wake;
            let applied = plan.actions.into_iter().filter(|a| self.apply(a, now)).count();
            rounds += 1;
            // Every applied action changes the model; a handful of rounds reaches any fixed point.
            if applied == 0 || rounds > 16 {
                break;
            }
        }
        self.syncs.observe(&self.model);
        self.refresh_volumes(now);
        let resize = self.resize(now);
        let mut earliest = |at: Option<Timestamp>| wake = wake.into_iter().chain(at).min();
        earliest(resize);
        earliest(self.publish(now));
        earliest(self.probes.iter().filter(|p| !p.in_flight).map(|p| p.next).min());
        let can_refresh = self.model.volumes == Volumes::Ready && self.model.stop.is_none();
        if can_refresh && !self.refreshing && self.refresh_at < Timestamp::MAX {
            earliest(Some(self.refresh_at));
        }
        wake
    }

    fn take_inbox(&mut self, now: Timestamp) {
        let inbox = std::mem::take(&mut *self.handle.inbox.lock());
        if let Some(update) = inbox.update {
            self.take_update(update, now);
        }
        // This also applies to a pod that is being deleted: its object may disappear early, and then no final status
        // can be written.
        if inbox.gone || inbox.is_forced {
            let limit = match (self.handle.is_static, inbox.is_forced) {
                // Removing its file is the regular way to stop a static pod.
                (true, _) => i64::MAX,
                (false, true) => FORCED_GRACE_SECONDS,
                (false, false) => MAX_ORPHAN_GRACE_SECONDS,
            };
            let grace = self.model.grace().min(limit);
            self.stop(StopKind::Gone, after(now, grace));
        }
        // For a pod that is already terminating, a failure only shortens the deadline.
        if let Some((stop, grace)) =
            self.model.stop.zip(inbox.failure.as_ref().and_then(|failure| failure.grace))
        {
            self.stop(stop.kind, after(now, grace.min(self.model.grace())));
        }
        if let Some(Failure { reason, message, disruption, grace }) = inbox.failure
            && self.model.stop.is_none()
        {
            let (pod, uid) = (&self.model.pod, &self.model.uid);
            self.deps.recorder.pod_event(
                pod,
                uid,
                None,
                Severity::Warning,
                reason.as_ref(),
                message.as_ref(),
            );
            self.model.rejected = grace.is_none();
            let message =
                if self.model.rejected { format!("Pod was rejected: {message}").into() } else { message };
            self.model.failure = Some((reason, message));
            self.model.disruption = disruption;
            self.stop(StopKind::Failed, after(now, self.model.grace().min(grace.unwrap_or(0))));
        }
        for id in inbox.containers {
            let (containers, uid) = (self.deps.containers.clone(), self.model.uid.clone());
            self.ops.push(Box::pin(async move {
                let result = containers.inspect(&uid, &id).await;
                Outcome::Seen { id, result }
            }));
        }
        for id in inbox.sandboxes {
            let deps = self.deps.clone();
            self.ops.push(Box::pin(async move {
                let result = deps.sandboxes.inspect(&id).await;
                Outcome::SandboxSeen { id, result }
            }));
        }
        if inbox.devices {
            self.retry_claims(now);
        }
        if inbox.sources {
            self.changes.record(&self.model);
        }
    }

    /// Treats the sandbox as lost if other nodes no longer route to its address, so that it is replaced.
    fn check_address(&mut self, pod_cidr: Option<Ipv4Net>) {
        let has_own_network = self.model.spec().host_network != Some(true);
        let Some((sandbox, cidr)) = self.model.sandbox.as_mut().zip(pod_cidr) else { return };

        let is_outside = |ip: &std::net::IpAddr| matches!(ip, std::net::IpAddr::V4(ip) if !cidr.contains(ip));
        if has_own_network && sandbox.ips.iter().any(is_outside) {
            sandbox.ready = false;
        }
    }

    fn take_update(&mut self, update: Update, now: Timestamp) {
        let meta = &update.pod.metadata;
        if let Some(api) = update.api {
            let newer = self
                .api
                .as_ref()
                .is_none_or(|known| known.uid != api.uid || known.resource_version <= api.resource_version);
            if newer {
                self.api = Some(api);
            }
        } else {
            self.api = None;
        }
        let pod = self.admit_resize(update.pod.clone(), now);
        self.replace_pod(pod);
        if meta.deletion_timestamp.is_some() && !self.handle.is_static {
            let grace = meta.deletion_grace_period_seconds.unwrap_or_else(|| self.model.grace());
            if self.deletion_grace.is_none_or(|g| grace < g) {
                self.deletion_grace = Some(grace);
                self.stop(StopKind::Deleted, after(now, grace));
            }
        }
    }

    /// Replaces the model's pod, and invalidates what was derived from the old one.
    fn replace_pod(&mut self, pod: Arc<Pod>) {
        let old = std::mem::replace(&mut self.model.pod, pod.clone());
        self.model.take_ephemeral();
        self.track_claims();

        for c in &mut self.model.containers {
            let image_in = |pod| spec_at(spec_of(pod), c.role, c.index).and_then(|spec| spec.image.clone());
            if image_in(&old) != image_in(&pod) {
                c.image = Image::Unknown;
                c.pull_failure = None;
            }
        }

        if old.spec != pod.spec
            || old.metadata.labels != pod.metadata.labels
            || old.metadata.annotations != pod.metadata.annotations
        {
            self.changes.record(&self.model);
        }
    }

    /// Terminates the pod. The deadline of a termination in progress can only move earlier.
    fn stop(&mut self, kind: StopKind, deadline: Timestamp) {
        let deadline = self.model.stop.map_or(deadline, |s| s.deadline.min(deadline));
        self.model.stop = Some(Stop { kind, deadline });
        for c in &mut self.model.containers {
            // Do not wait for a pull. Its outcome will be ignored.
            if matches!(c.image, Image::Busy(_)) {
                c.image = Image::Unknown;
            }
            if self.model.failure.is_none() && c.current.is_none() {
                c.start_failure = None;
            }
        }
    }

    fn ip(&self) -> Option<std::net::IpAddr> {
        let own = self.model.sandbox.as_ref().and_then(|s| s.ips.first().copied());
        own.or((self.model.spec().host_network == Some(true)).then_some(self.deps.facts.ip))
    }

    // === probes and volumes ===

    fn run_probes(&mut self, now: Timestamp) {
        probe::reconcile(&self.model, &mut self.probes, now);
        let ip = self.ip();
        for state in self.probes.iter_mut().filter(|p| !p.in_flight && p.next <= now) {
            let Some(spec) = self.model.container_spec(state.at) else { continue };
            let (Some(probe), spec) = (state.kind.of(spec).cloned(), spec.clone()) else { continue };
            state.in_flight = true;
            let (deps, id) = (self.deps.clone(), state.container_id.clone());
            let (at, kind, handle) = (state.at, state.kind, self.handle.clone());
            self.ops.push(Box::pin(async move {
                let _thawed = handle.freeze.read().await;
                let began = std::time::Instant::now();
                let probe_result = deps.prober.probe(&probe, &spec, &id, ip).await;
                handle.probes.lock().observe(&spec.name, kind, &probe_result, began.elapsed());
                Outcome::Probed { at, kind, id, probe_result }
            }));
        }
    }

    fn refresh_volumes(&mut self, now: Timestamp) {
        let due = self.model.volumes == Volumes::Ready && self.refresh_at <= now;
        if !due || self.refreshing || self.model.stop.is_some() {
            return;
        }
        self.refreshing = true;
        let (deps, pod, uid) = (self.deps.clone(), self.model.pod.clone(), self.model.uid.clone());
        let facts =
            deps.facts.for_pod(self.model.sandbox.as_ref().map(|s| s.ips.clone()).unwrap_or_default());
        let previous = self.mounted.clone();
        self.ops.push(Box::pin(async move {
            Outcome::Refreshed(deps.volumes.mount(&pod, &uid, &facts, &previous).await)
        }));
    }

    /// An ephemeral container can be the first to use a volume.
    fn require_new_volumes(&mut self) {
        if self.model.volumes == Volumes::Ready
            && self.model.spec().ephemeral_containers.is_some()
            && !self.mounted.is_complete(&self.model.pod)
        {
            self.model.volumes = Volumes::Unset;
        }
    }

    fn plan_refresh(&mut self, now: Timestamp) {
        self.refresh_at = Timestamp::MAX;
        if follows_api(&self.model.pod) {
            let period = SignedDuration::try_from(self.deps.volume_sync_period).unwrap_or(RETRY_DELAY);
            let jitter = period.as_millis() / 2;
            let extra = i64::try_from(jitter).map(|j| rand::random_range(0..=j.max(0))).unwrap_or(0);
            self.refresh_at = now
                .saturating_add(period)
                .and_then(|t| t.saturating_add(SignedDuration::from_millis(extra)))
                .unwrap_or(now);
        }
    }

    // === status ===

    fn compute(&self, now: Timestamp) -> PodStatus {
        let host = HostFacts {
            runtime: &self.deps.facts.runtime_name,
            recursive_read_only: self.deps.facts.features.recursive_read_only_mounts,
            ip: self.deps.facts.ip,
        };
        let known = self.api.as_ref().map(|a| &a.status).or(self.last_status.as_deref());
        let old = known.and_then(|s| s.conditions.as_deref()).unwrap_or_default();
        let mut status = pod_status(&self.model, host, old, now);
        // The API server set the QoS class at creation, and it is immutable.
        let class = known.and_then(|s| s.qos_class.clone()).filter(|class| !class.is_empty());
        status.qos_class = class.or(status.qos_class);
        self.deps.device_health.add_to(
            &self.model.pod,
            &self.model.uid,
            &mut status,
            self.last_status.as_deref().or(known),
        );
        self.withhold_terminal_phase(&mut status, known);
        status
    }

    fn pending_patch(&self, status: &PodStatus) -> Option<serde_json::Value> {
        let api = self.api.as_ref()?;
        if self.frozen || self.model.stop.is_some_and(|s| s.kind == StopKind::Gone) {
            return None;
        }
        status_patch(&api.uid, &api.status, status)
    }

    /// Returns whether there is a status to write that the API server has not permanently rejected.
    fn has_unsent_status(&self, now: Timestamp) -> bool {
        let patch = self.pending_patch(&self.compute(now));
        patch.is_some_and(|patch| !self.throttle.is_permanently_rejected(&patch))
    }

    /// Updates the snapshot, and writes the status to the API if it differs. Returns when to try again.
    fn publish(&mut self, now: Timestamp) -> Option<Timestamp> {
        let status = Arc::new(self.compute(now));
        self.starting.observe_status(&status);
        let previous = self.last_status.as_deref().or(self.api.as_ref().map(|api| &api.status));
        for message in device_health::new_failures(previous, &status) {
            self.warn("DeviceUnhealthy", &message);
        }
        self.update_snapshot(status.clone());
        let is_urgent = is_urgent(&status) || self.model.stop.is_some();
        self.last_status = Some(status.clone());
        if self.status_sent.is_some() || self.model.removal != Removal::Open {
            return None;
        }
        let Some(patch) = self.pending_patch(&status) else {
            self.throttle.idle();
            return None;
        };
        let due = self.throttle.due(&patch, is_urgent, now);
        if due > now {
            return Some(due);
        }
        self.throttle.idle();
        self.status_sent = Some(status);
        let deps = self.deps.clone();
        let (namespace, name) = (self.model.namespace().to_owned(), self.model.name().to_owned());
        self.ops.push(Box::pin(async move {
            let pods = Api::<Pod>::namespaced(&*deps.client, &namespace);
            let result = pods.patch_status(&name, Patch::strategic(patch.clone())).await;
            Outcome::StatusSent { patch, result }
        }));
        None
    }

    fn update_snapshot(&self, status: Arc<PodStatus>) {
        let m = &self.model;
        let containers = m
            .containers
            .iter()
            .enumerate()
            .filter_map(|(at, c)| {
                let spec = m.container_spec(at)?;
                Some(ContainerSnapshot {
                    name: spec.name.clone(),
                    tty: spec.tty == Some(true),
                    current: c.current.as_ref().map(|i| (i.id.clone(), i.attempt, i.state == State::Running)),
                    previous: c.previous.as_ref().map(|i| i.attempt),
                })
            })
            .collect();
        self.handle.published.send_replace(PodSnapshot {
            pod: m.pod.clone(),
            status: Some(status),
            sandbox_id: m.sandbox.as_ref().filter(|s| s.ready).map(|s| s.id.clone()),
            containers,
            mounted: self.mounted.clone(),
            is_finished: m.stop.is_some() && m.containers.iter().all(|c| !c.is_live() && c.op.is_none()),
            has_final_status: self.api.as_ref().is_some_and(ApiObject::has_ended),
        });
    }
}

fn after(now: Timestamp, seconds: i64) -> Timestamp {
    now.saturating_add(SignedDuration::from_secs(seconds)).unwrap_or(now)
}

/// Returns whether a status reports more than that the pod is starting.
fn is_urgent(status: &PodStatus) -> bool {
    let is_routine =
        |reason: Option<&str>| matches!(reason, None | Some("ContainerCreating" | "PodInitializing"));
    status.phase.as_deref() != Some("Pending")
        || status.container_statuses.iter().chain(&status.init_container_statuses).flatten().any(|c| {
            let waiting = c.state.as_ref().and_then(|s| s.waiting.as_ref());
            waiting.is_some_and(|w| !is_routine(w.reason.as_deref()))
        })
}
