//! The node's model of one pod: desired state, sandbox, containers and operations in progress.
//!
//! The worker owns the model and updates it only from the outcomes of operations and the runtime's reports.
//! [`super::decide`] and [`super::status`] read it.

use super::backoff::BackOff;
use super::ephemeral::as_container;
use super::resize::{PendingResize, Resizing};
use crate::shutdown::interruption::Interruption;
use jiff::Timestamp;
use orlop_container::cri::ContainerUser;
use orlop_types::core::v1::{Container, Pod, PodSpec};
use std::borrow::Cow;
use std::sync::Arc;

/// The priority of `system-cluster-critical`. Critical pods may preempt others and are never evicted.
pub(crate) const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// A pod's namespace and name.
pub(crate) type PodKey = (Box<str>, Box<str>);

/// The kind of a container within its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Runs to completion before the next one starts.
    Init,
    /// An init container that keeps running (`restartPolicy: Always`).
    Sidecar,
    /// One of `spec.containers`.
    Main,
    /// One of `spec.ephemeralContainers`. It starts once and does not affect the pod's lifecycle.
    Ephemeral,
}

impl Role {
    /// Whether it is one of `spec.initContainers`.
    pub(crate) fn is_init(self) -> bool {
        matches!(self, Self::Init | Self::Sidecar)
    }
}

/// State of one container instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Created,
    Running,
    Exited,
    Unknown,
}

/// One container in the runtime.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Instance {
    pub(crate) id: Box<str>,
    pub(crate) sandbox_id: Box<str>,
    pub(crate) attempt: u32,
    pub(crate) state: State,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) finished_at: Option<Timestamp>,
    pub(crate) exit_code: i32,
    pub(crate) reason: Box<str>,
    pub(crate) message: Box<str>,
    pub(crate) image: Box<str>,
    pub(crate) image_ref: Box<str>,
    /// The [`spec_hash`] of the spec that it was created from.
    pub(crate) spec_hash: u64,
    /// See [`super::restart_all`].
    pub(crate) epoch: u32,
    pub(crate) user: Option<ContainerUser>,
    /// The postStart hook is done (or there is none).
    pub(crate) hook_done: bool,
}

impl Instance {
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.state, State::Running | State::Unknown)
    }
}

/// The state of a container's image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Image {
    /// To be checked before the next start.
    #[default]
    Unknown,
    /// Being checked or pulled. Keeps the reason and message of the last failure, so that the status does not flap.
    Busy(Option<(&'static str, Box<str>)>),
    /// Present under this reference.
    Present(Box<str>),
    /// Unavailable until `retry_at`. `None` waits for a change of the pod.
    Failed { reason: &'static str, message: Box<str>, retry_at: Option<Timestamp> },
}

/// An operation in progress on a container. There is at most one kind at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Creating and starting.
    Starting,
    /// Stopping, by `deadline` at the latest.
    Killing { deadline: Timestamp },
}

/// Why the last start failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StartFailure {
    /// `CreateContainerConfigError`, `CreateContainerError`, …
    pub(crate) reason: &'static str,
    pub(crate) message: Box<str>,
    pub(crate) retry_at: Timestamp,
    /// The number of consecutive failures.
    pub(crate) tries: u32,
}

/// The probe results of the current instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    /// The startup probe has succeeded, or there is none.
    pub(crate) started: bool,
    /// The readiness probe succeeds, or there is none.
    pub(crate) ready: bool,
    /// The probe whose failure requires a restart.
    pub(crate) failed: Option<FailedProbe>,
}

/// A probe whose failure kills the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailedProbe {
    Liveness,
    Startup,
}

/// One container of the pod's spec.
#[derive(Clone, Debug)]
pub(crate) struct ContainerModel {
    pub(crate) role: Role,
    /// Position in `spec.initContainers` or `spec.containers`.
    pub(crate) index: usize,
    /// Newest instance.
    pub(crate) current: Option<Instance>,
    /// The previous instance.
    pub(crate) previous: Option<Instance>,
    /// The IDs of older instances, and whether each is being removed.
    pub(crate) dead: Vec<(Box<str>, bool)>,
    /// The instance that was stopped for a new image. It is replaced whatever the restart policy is.
    pub(crate) outdated: Option<Box<str>>,
    pub(crate) op: Option<Op>,
    /// The epoch of the instance that [`Op::Starting`] creates.
    pub(crate) starting_epoch: u32,
    pub(crate) image: Image,
    pub(crate) pull_backoff: BackOff,
    /// The time and message of the last failed pull.
    pub(crate) pull_failure: Option<(Timestamp, Box<str>)>,
    pub(crate) backoff: BackOff,
    pub(crate) start_failure: Option<StartFailure>,
    pub(crate) health: Health,
}

impl ContainerModel {
    pub(crate) fn new(role: Role, index: usize, spec: &Container) -> Self {
        Self {
            role,
            index,
            current: None,
            previous: None,
            dead: Vec::new(),
            outdated: None,
            op: None,
            starting_epoch: 0,
            image: Image::Unknown,
            pull_backoff: BackOff::default(),
            pull_failure: None,
            backoff: BackOff::default(),
            start_failure: None,
            health: Health::fresh(spec),
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.current.as_ref().is_some_and(Instance::is_live)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.current.as_ref().is_some_and(|i| i.state == State::Running)
    }

    /// Returns whether the container is running and has passed its postStart hook and startup probe.
    pub(crate) fn is_started(&self) -> bool {
        self.health.started && self.current.as_ref().is_some_and(|i| i.state == State::Running && i.hook_done)
    }

    /// `restartCount`
    pub(crate) fn restart_count(&self) -> u32 {
        self.current.as_ref().map_or(0, |i| i.attempt)
    }

    /// Records the runtime's state of an instance. The newest attempt becomes `current` and the one before it
    /// `previous`. All others are marked for removal.
    pub(crate) fn observe(&mut self, instance: Instance, spec: &Container) {
        match &mut self.current {
            Some(current) if current.id == instance.id => {
                // An exit is final. A late response to an earlier query must not undo it.
                if current.state == State::Exited && instance.state != State::Exited {
                    return;
                }
                let hook_done = current.hook_done || instance.hook_done;
                let was_live = current.is_live();
                *current = Instance { hook_done, ..instance };
                if was_live && current.state == State::Exited {
                    self.image = Image::Unknown;
                    self.health = Health::fresh(spec);
                }
            }
            Some(current)
                if (current.attempt, current.started_at) > (instance.attempt, instance.started_at) =>
            {
                if let Some(previous) = self.previous.as_ref().filter(|p| p.id != instance.id) {
                    if previous.attempt >= instance.attempt {
                        self.mark_for_removal(instance.id);
                        return;
                    }
                    let id = previous.id.clone();
                    self.mark_for_removal(id);
                }
                self.previous = Some(instance);
            }
            _ => {
                if let Some(previous) = self.previous.take() {
                    self.mark_for_removal(previous.id);
                }
                self.previous = self.current.replace(instance);
                self.health = Health::fresh(spec);
            }
        }
    }

    fn mark_for_removal(&mut self, id: Box<str>) {
        if !self.dead.iter().any(|(d, _)| *d == id) {
            self.dead.push((id, false));
        }
    }

    /// Forgets an instance that the runtime no longer has.
    pub(crate) fn forget(&mut self, id: &str) {
        self.dead.retain(|(d, _)| d.as_ref() != id);
        if self.previous.as_ref().is_some_and(|p| p.id.as_ref() == id) {
            self.previous = None;
        }
        if let Some(current) = &mut self.current
            && current.id.as_ref() == id
            && current.state != State::Exited
        {
            // Something else removed the container, so its exit status is unknown.
            current.state = State::Exited;
            current.exit_code = 137;
            current.reason = "ContainerStatusUnknown".into();
            current.message = "The container could not be located when the pod was terminated".into();
            current.finished_at.get_or_insert_with(Timestamp::now);
            self.image = Image::Unknown;
        }
    }
}

impl Health {
    /// Returns the state before any probe has run.
    pub(crate) fn fresh(spec: &Container) -> Self {
        Self { started: spec.startup_probe.is_none(), ready: spec.readiness_probe.is_none(), failed: None }
    }
}

/// State of the pod's volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Volumes {
    #[default]
    Unset,
    Busy,
    Ready,
    Failed {
        retry_at: Timestamp,
    },
    /// Being removed.
    Leaving,
    /// Could not be removed.
    Stuck {
        retry_at: Timestamp,
    },
    /// Removed.
    Gone,
}

/// State of the pod's ResourceClaims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claims {
    /// The pod has none.
    Absent,
    /// At least one may not be prepared yet.
    Unprepared {
        retry_at: Timestamp,
    },
    /// Being prepared or unprepared.
    Busy,
    Prepared,
    UnprepareFailed {
        retry_at: Timestamp,
    },
    Released,
}

impl Claims {
    pub(crate) const fn are_ready(self) -> bool {
        matches!(self, Self::Absent | Self::Prepared)
    }

    pub(crate) const fn are_released(self) -> bool {
        matches!(self, Self::Absent | Self::Released)
    }
}

/// The pod's newest sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sandbox {
    pub(crate) id: Box<str>,
    pub(crate) attempt: u32,
    pub(crate) ready: bool,
    /// The agent has stopped the sandbox and released its network.
    pub(crate) stopped: bool,
    pub(crate) ips: Vec<std::net::IpAddr>,
}

/// An operation in progress on the sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SandboxOp {
    Creating,
    Stopping,
}

/// Why a pod terminates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopKind {
    /// All containers have finished. The pod stays in the API, and its containers are kept for their logs.
    Finished,
    /// The node failed the pod (deadline, eviction or admission). It stays in the API.
    Failed,
    /// It is being deleted.
    Deleted,
    /// It no longer exists in the API.
    Gone,
}

/// A request to terminate the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    pub(crate) kind: StopKind,
    /// Containers that are still running at this time are killed.
    pub(crate) deadline: Timestamp,
}

impl Stop {
    /// Returns whether the pod is removed from the node completely.
    pub(crate) fn removes(self) -> bool {
        matches!(self.kind, StopKind::Deleted | StopKind::Gone)
    }
}

/// The progress of a deleted pod's final removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Removal {
    #[default]
    Open,
    /// The API object and the runtime's objects are being removed.
    Busy,
    Done,
}

/// Everything about one pod.
#[derive(Clone, Debug)]
pub(crate) struct PodModel {
    pub(crate) uid: Box<str>,
    pub(crate) pod: Arc<Pod>,
    /// Init containers first, each group in the order of the spec.
    pub(crate) containers: Vec<ContainerModel>,
    /// The specs of the ephemeral containers, which come last in `containers`.
    pub(crate) ephemeral: Vec<Container>,
    pub(crate) volumes: Volumes,
    pub(crate) claims: Claims,
    pub(crate) sandbox: Option<Sandbox>,
    pub(crate) sandbox_op: Option<SandboxOp>,
    pub(crate) sandbox_retry_at: Option<Timestamp>,
    /// The IDs of older sandboxes, and whether each is being removed.
    pub(crate) dead_sandboxes: Vec<(Box<str>, bool)>,
    pub(crate) stop: Option<Stop>,
    pub(crate) removal: Removal,
    /// Why the node failed the pod: `status.reason` and `status.message`.
    pub(crate) failure: Option<(Box<str>, Box<str>)>,
    /// Admission rejected the pod, so it never started.
    pub(crate) rejected: bool,
    /// The message of the `DisruptionTarget` condition, if the pod was terminated through no fault of its own.
    pub(crate) disruption: Option<Box<str>>,
    /// The shutdown that stopped containers of the pod before this agent started.
    pub(crate) interruption: Option<Interruption>,
    /// `status.startTime`
    pub(crate) start_time: Option<Timestamp>,
    /// A resize that the node has not granted.
    pub(crate) wanted: Option<PendingResize>,
    pub(crate) resizing: Option<Resizing>,
    /// See [`super::restart_all`].
    pub(crate) epoch: u32,
}

impl PodModel {
    pub(crate) fn new(uid: &str, pod: Arc<Pod>) -> Self {
        let mut containers = Vec::new();
        if let Some(spec) = &pod.spec {
            for (index, c) in spec.init_containers.iter().flatten().enumerate() {
                let sidecar = c.restart_policy.as_deref() == Some("Always");
                containers.push(ContainerModel::new(
                    if sidecar { Role::Sidecar } else { Role::Init },
                    index,
                    c,
                ));
            }
            for (index, c) in spec.containers.iter().enumerate() {
                containers.push(ContainerModel::new(Role::Main, index, c));
            }
        }
        let mut model = Self {
            uid: uid.into(),
            pod,
            containers,
            ephemeral: Vec::new(),
            volumes: Volumes::Unset,
            claims: Claims::Absent,
            sandbox: None,
            sandbox_op: None,
            sandbox_retry_at: None,
            dead_sandboxes: Vec::new(),
            stop: None,
            removal: Removal::Open,
            failure: None,
            rejected: false,
            disruption: None,
            interruption: None,
            start_time: None,
            wanted: None,
            resizing: None,
            epoch: 0,
        };
        model.take_ephemeral();
        model
    }

    /// Returns when a shutdown stopped a container that decides the pod's phase, unless that has run again.
    pub(crate) fn interrupted_at(&self) -> Option<Timestamp> {
        let interruption = self.interruption.as_ref()?;
        let deciding = self.containers.iter().filter(|c| matches!(c.role, Role::Init | Role::Main));
        let mut instances = deciding.filter_map(|c| c.current.as_ref());
        instances.any(|instance| interruption.has_stopped(&instance.id)).then_some(interruption.time)
    }

    pub(crate) fn spec(&self) -> &PodSpec {
        spec_of(&self.pod)
    }

    pub(crate) fn name(&self) -> &str {
        self.pod.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// The spec of the container at position `at` of [`Self::containers`].
    pub(crate) fn container_spec(&self, at: usize) -> Option<&Container> {
        let c = self.containers.get(at)?;
        match c.role {
            Role::Ephemeral => self.ephemeral.get(c.index),
            role => listed(self.spec(), role, c.index),
        }
    }

    /// Position of a container by name.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        (0..self.containers.len()).find(|at| self.container_spec(*at).is_some_and(|c| c.name == name))
    }

    /// Position of the container with this instance.
    pub(crate) fn position_of_id(&self, id: &str) -> Option<usize> {
        self.containers.iter().position(|c| {
            c.current.as_ref().is_some_and(|i| i.id.as_ref() == id)
                || c.previous.as_ref().is_some_and(|i| i.id.as_ref() == id)
        })
    }

    /// `spec.terminationGracePeriodSeconds`, 30 by default.
    pub(crate) fn grace(&self) -> i64 {
        self.spec().termination_grace_period_seconds.unwrap_or(30).max(0)
    }

    /// `spec.restartPolicy`
    pub(crate) fn restart_policy(&self) -> &str {
        self.spec().restart_policy.as_deref().unwrap_or("Always")
    }

    /// Whether a container runs, or is being started.
    pub(crate) fn has_live_containers(&self) -> bool {
        self.containers.iter().any(|c| c.is_live() || c.op == Some(Op::Starting))
    }
}

/// The spec, or an empty one.
pub(crate) fn spec_of(pod: &Pod) -> &PodSpec {
    static EMPTY: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or(&EMPTY)
}

/// Returns whether the pod has at least the priority of `system-cluster-critical`.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    spec_of(pod).priority.is_some_and(|priority| priority >= CRITICAL_PRIORITY)
}

/// One container of a spec.
pub(crate) fn spec_at(spec: &PodSpec, role: Role, index: usize) -> Option<Cow<'_, Container>> {
    match role {
        Role::Ephemeral => {
            spec.ephemeral_containers.as_ref()?.get(index).map(|e| Cow::Owned(as_container(e)))
        }
        _ => listed(spec, role, index).map(Cow::Borrowed),
    }
}

fn listed(spec: &PodSpec, role: Role, index: usize) -> Option<&Container> {
    match role {
        Role::Main => spec.containers.get(index),
        Role::Init | Role::Sidecar => spec.init_containers.as_ref()?.get(index),
        Role::Ephemeral => None,
    }
}

/// Hashes a container's name and image (FNV-1a). A running container is replaced if the hash changes.
pub(crate) fn spec_hash(container: &Container) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let image = container.image.as_deref().unwrap_or_default();
    for byte in container.name.bytes().chain([0]).chain(image.bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    hash
}
