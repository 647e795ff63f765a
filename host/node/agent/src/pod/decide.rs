//! Decides what to do next for a pod, as a pure function of its model and the time.
//!
//! The decision is level-triggered: it depends only on the current state. Operations in progress are part of that
//! state, so nothing is started twice. The invariant is that a container never has two live instances.
//!
//! Source: `computePodActions` in `pkg/kubelet/kuberuntime`.

use super::model::{Claims, Stop, StopKind, Volumes, spec_hash};
use super::model::{ContainerModel, FailedProbe, Image, Op, PodModel, Removal, Role, SandboxOp, State};
use super::restart_all;
use jiff::{SignedDuration, Timestamp};
use orlop_types::core::v1::Container;

#[cfg(test)]
mod tests;

/// One step for the worker. `at` is an index into [`PodModel::containers`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    MountVolumes,
    PrepareClaims,
    CreateSandbox {
        attempt: u32,
    },
    EnsureImage {
        at: usize,
    },
    Start {
        at: usize,
        attempt: u32,
    },
    /// Stop the instance, at `deadline` at the latest.
    Kill {
        at: usize,
        deadline: Timestamp,
        why: KillReason,
    },
    StopSandbox,
    RemoveSandbox {
        id: Box<str>,
    },
    RemoveContainer {
        at: usize,
        id: Box<str>,
    },
    UnmountVolumes,
    UnprepareClaims,
    /// All containers have finished, so the pod terminates.
    Finish,
    /// `activeDeadlineSeconds` passed: the pod fails.
    FailDeadline,
    /// Delete the API object and remove the pod from the runtime.
    Forget,
}

/// Why a container is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KillReason {
    PodEnds,
    SandboxChanged,
    Liveness,
    Startup,
    SpecChanged,
    /// Its `resizePolicy` requires a restart.
    Resized,
    /// A restart rule restarts all containers.
    RestartAll,
    Unknown,
}

/// The actions to take now, and when to decide again if nothing else happens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) actions: Vec<Action>,
    pub(crate) wake: Option<Timestamp>,
}

impl Plan {
    fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |w| w.min(at)));
    }

    /// Returns whether `retry_at` has passed. If not, schedules a wake-up.
    fn due(&mut self, retry_at: Timestamp, now: Timestamp) -> bool {
        let due = retry_at <= now;
        if !due {
            self.wake_at(retry_at);
        }
        due
    }
}

fn after(now: Timestamp, seconds: i64) -> Timestamp {
    now.saturating_add(SignedDuration::from_secs(seconds)).unwrap_or(now)
}

/// Returns the next actions for a pod.
pub(crate) fn decide(m: &PodModel, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    collect_garbage(m, &mut plan);
    match m.stop {
        Some(stop) => end(m, stop, now, &mut plan),
        None => run(m, now, &mut plan),
    }
    plan
}

fn collect_garbage(m: &PodModel, plan: &mut Plan) {
    if m.removal != Removal::Open {
        return;
    }
    for (at, c) in m.containers.iter().enumerate() {
        for (id, _) in c.dead.iter().filter(|(_, busy)| !busy) {
            plan.push(Action::RemoveContainer { at, id: id.clone() });
        }
    }
    for (id, _) in m.dead_sandboxes.iter().filter(|(_, busy)| !busy) {
        // Removing a sandbox would also remove the containers that still belong to it.
        let used = m.containers.iter().any(|c| {
            c.current.as_ref().is_some_and(|i| i.sandbox_id == *id)
                || c.previous.as_ref().is_some_and(|i| i.sandbox_id == *id)
        });
        if !used {
            plan.push(Action::RemoveSandbox { id: id.clone() });
        }
    }
}

// === terminating pods ===

/// The longest grace period of a force-deleted pod, which therefore no quota or queue accounts for.
pub(super) const FORCED_GRACE_SECONDS: i64 = 2;

fn end(m: &PodModel, stop: Stop, now: Timestamp, plan: &mut Plan) {
    let mut busy = false;
    let mut mains_live = false;
    // Otherwise each sidecar would extend the life of a force-deleted pod.
    let is_forced = stop.kind == StopKind::Gone && stop.deadline <= after(now, FORCED_GRACE_SECONDS);
    for (at, c) in m.containers.iter().enumerate() {
        busy |= c.op == Some(Op::Starting);
        if c.role != Role::Sidecar || is_forced {
            mains_live |= c.is_live() || c.op.is_some();
            kill_by(c, at, stop.deadline, KillReason::PodEnds, plan);
        }
    }
    // Sidecars stop after all containers that may use them, in reverse order. After the deadline they stop together,
    // because quotas no longer count the pod.
    if !mains_live {
        let count = if now < stop.deadline { 1 } else { usize::MAX };
        let sidecars = m
            .containers
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, c)| c.role == Role::Sidecar && (c.is_live() || c.op.is_some()));
        for (at, c) in sidecars.take(count) {
            kill_by(c, at, stop.deadline.max(after(now, 2)), KillReason::PodEnds, plan);
        }
    }
    let live = m.containers.iter().any(|c| c.is_live() || c.op.is_some());
    if live || busy || m.volumes == Volumes::Busy || m.sandbox_op == Some(SandboxOp::Creating) {
        return;
    }
    if m.sandbox_op.is_some() {
        return;
    }
    if m.sandbox.as_ref().is_some_and(|s| !s.stopped) {
        if m.sandbox_retry_at.is_none_or(|at| plan.due(at, now)) {
            plan.push(Action::StopSandbox);
        }
        return;
    }
    match m.claims {
        Claims::Unprepared { .. } | Claims::Prepared => plan.push(Action::UnprepareClaims),
        Claims::UnprepareFailed { retry_at } if plan.due(retry_at, now) => plan.push(Action::UnprepareClaims),
        _ => {}
    }
    match m.volumes {
        Volumes::Gone => {}
        Volumes::Leaving => return,
        Volumes::Stuck { retry_at } => {
            if plan.due(retry_at, now) {
                plan.push(Action::UnmountVolumes);
            }
            return;
        }
        _ => {
            plan.push(Action::UnmountVolumes);
            return;
        }
    }
    if stop.removes()
        && m.claims.are_released()
        && m.removal == Removal::Open
        && m.sandbox_retry_at.is_none_or(|at| plan.due(at, now))
    {
        plan.push(Action::Forget);
    }
}

/// Stops a live container, or shortens the deadline of a stop in progress.
fn kill_by(c: &ContainerModel, at: usize, deadline: Timestamp, why: KillReason, plan: &mut Plan) {
    if !c.is_live() {
        return;
    }
    match c.op {
        None => plan.push(Action::Kill { at, deadline, why }),
        Some(Op::Killing { deadline: current }) if deadline < current => {
            plan.push(Action::Kill { at, deadline, why });
        }
        Some(Op::Killing { .. } | Op::Starting) => {}
    }
}

// === running pods ===

fn run(m: &PodModel, now: Timestamp, plan: &mut Plan) {
    if let (Some(limit), Some(start)) = (m.spec().active_deadline_seconds, m.start_time)
        && plan.due(after(start, limit), now)
    {
        plan.push(Action::FailDeadline);
        return;
    }
    if finished(m) {
        plan.push(Action::Finish);
        return;
    }
    match m.volumes {
        Volumes::Unset | Volumes::Gone => plan.push(Action::MountVolumes),
        Volumes::Failed { retry_at } if plan.due(retry_at, now) => plan.push(Action::MountVolumes),
        _ => {}
    }
    if let Claims::Unprepared { retry_at } = m.claims
        && plan.due(retry_at, now)
    {
        plan.push(Action::PrepareClaims);
    }
    let sandbox_ready = match &m.sandbox {
        Some(s) if s.ready => m.sandbox_op.is_none(),
        Some(s) => {
            rebuild_sandbox(m, s.stopped, now, plan);
            false
        }
        None => {
            create_sandbox(m, 0, now, plan);
            false
        }
    };
    let lost = m.sandbox.as_ref().is_some_and(|s| !s.ready);
    if lost {
        return;
    }
    let mut superseded_runs = false;
    for (at, c) in m.containers.iter().enumerate().filter(|(_, c)| m.is_superseded(c)) {
        superseded_runs |= c.is_live() || c.op.is_some();
        kill_by(c, at, now, KillReason::RestartAll, plan);
    }
    if superseded_runs {
        return;
    }
    let ready = sandbox_ready && m.volumes == Volumes::Ready && m.claims.are_ready();
    restart_unhealthy(m, now, plan);
    let (to_start, _) = next_to_start(m);
    // A container's postStart hook must finish before the next container starts.
    let mut held = m.containers.iter().enumerate().any(|(at, c)| {
        let starting = c.op == Some(Op::Starting);
        has_hook(m, at) && (starting || c.current.as_ref().is_some_and(|i| i.is_live() && !i.hook_done))
    });
    let ephemeral = m.containers.iter().enumerate().filter(|(_, c)| c.role == Role::Ephemeral);
    for (at, c) in ephemeral.filter(|(_, c)| c.current.is_none()) {
        start(m, at, c, ready, now, plan);
    }
    for at in to_start {
        let Some(c) = m.containers.get(at) else { continue };
        if start(m, at, c, ready && !held, now, plan) {
            held |= has_hook(m, at);
        }
    }
}

fn has_hook(m: &PodModel, at: usize) -> bool {
    m.container_spec(at).and_then(|s| s.lifecycle.as_ref()).is_some_and(|l| l.post_start.is_some())
}

/// Replaces a lost sandbox: stops its containers, then stops it, then creates a new one.
fn rebuild_sandbox(m: &PodModel, stopped: bool, now: Timestamp, plan: &mut Plan) {
    let mut live = false;
    for (at, c) in m.containers.iter().enumerate() {
        live |= c.is_live() || c.op.is_some();
        kill_by(c, at, after(now, m.grace()), KillReason::SandboxChanged, plan);
    }
    // The deadline above moves with the clock, but only that of the first kill applies.
    if live || m.sandbox_op.is_some() {
        return;
    }
    if !stopped {
        if m.sandbox_retry_at.is_none_or(|at| plan.due(at, now)) {
            plan.push(Action::StopSandbox);
        }
        return;
    }
    create_sandbox(m, m.sandbox.as_ref().map_or(0, |s| s.attempt + 1), now, plan);
}

fn create_sandbox(m: &PodModel, attempt: u32, now: Timestamp, plan: &mut Plan) {
    // Drivers of network devices act when the sandbox is created.
    if m.sandbox_op.is_none()
        && wants_sandbox(m)
        && m.claims.are_ready()
        && m.sandbox_retry_at.is_none_or(|at| plan.due(at, now))
    {
        plan.push(Action::CreateSandbox { attempt });
    }
}

/// Whether anything would run in a new sandbox.
fn wants_sandbox(m: &PodModel) -> bool {
    let ran_before = m.containers.iter().any(|c| c.current.is_some());
    if !ran_before || m.containers.iter().any(|c| m.is_superseded(c)) {
        return true;
    }
    if m.restart_policy() == "Never" {
        return false;
    }
    m.containers.iter().enumerate().filter(|(_, c)| c.role == Role::Main).any(|(at, c)| match &c.current {
        Some(i) if i.state == State::Exited => m.container_spec(at).is_some_and(|s| restarts(m, s, c)),
        _ => true,
    })
}

/// Whether the pod has nothing more to do.
pub(crate) fn finished(m: &PodModel) -> bool {
    if m.containers.iter().any(|c| c.op == Some(Op::Starting)) {
        return false;
    }
    if m.containers.iter().any(|c| c.role == Role::Main && (c.is_live() || c.op.is_some())) {
        return false;
    }
    let init_failed = m.containers.iter().enumerate().any(|(at, c)| {
        c.role == Role::Init
            && c.op.is_none()
            && c.current.as_ref().is_some_and(|i| i.state == State::Exited && i.exit_code != 0)
            && m.container_spec(at).is_some_and(|s| !restarts(m, s, c))
    });
    if init_failed {
        return true;
    }
    // The sandbox is lost and will not be replaced, so the remaining containers will never start.
    if m.sandbox.as_ref().is_some_and(|s| !s.ready) && m.sandbox_op.is_none() && !wants_sandbox(m) {
        return m.containers.iter().all(|c| !c.is_live() && c.op.is_none());
    }
    m.containers.iter().enumerate().filter(|(_, c)| c.role == Role::Main).all(|(at, c)| {
        c.current.as_ref().is_some_and(|i| i.state == State::Exited)
            && m.container_spec(at).is_some_and(|s| !restarts(m, s, c))
    }) && m.containers.iter().any(|c| c.role == Role::Main)
}

/// Returns whether an exited container restarts, according to its own policy and rules or else the pod's.
pub(crate) fn restarts(m: &PodModel, spec: &Container, c: &ContainerModel) -> bool {
    match c.role {
        Role::Sidecar => return true,
        Role::Ephemeral => return false,
        Role::Init | Role::Main if m.is_superseded(c) => return true,
        Role::Init | Role::Main if c.current.as_ref().is_some_and(|i| Some(&i.id) == c.outdated.as_ref()) => {
            return true;
        }
        Role::Init | Role::Main => {}
    }
    let code = c.current.as_ref().map_or(0, |i| i.exit_code);
    if restart_all::action(spec, code).is_some() {
        return true;
    }
    match (spec.restart_policy.as_deref().unwrap_or(m.restart_policy()), c.role) {
        ("Never", _) => false,
        ("OnFailure", _) | (_, Role::Init) => code != 0,
        _ => true,
    }
}

/// Whether the current instance belongs to the current sandbox and epoch.
fn in_sandbox(m: &PodModel, c: &ContainerModel) -> bool {
    match (&m.sandbox, &c.current) {
        (Some(s), Some(i)) => i.sandbox_id == s.id && (i.epoch >= m.epoch || c.role == Role::Ephemeral),
        _ => false,
    }
}

/// Returns the containers that are due to start, in order, and whether the init containers are done.
pub(crate) fn next_to_start(m: &PodModel) -> (Vec<usize>, bool) {
    let mut next = Vec::new();
    let idle = |c: &ContainerModel| !in_sandbox(m, c) || !c.is_live();
    let mains_began = m.containers.iter().any(|c| c.role == Role::Main && in_sandbox(m, c));
    for (at, c) in m.containers.iter().enumerate() {
        match c.role {
            Role::Sidecar => {
                if idle(c) {
                    next.push(at);
                }
                let started = in_sandbox(m, c) && c.is_started();
                if !mains_began && !started {
                    return (next, false);
                }
            }
            Role::Ephemeral => {}
            Role::Init if mains_began => {}
            Role::Init => {
                let done = in_sandbox(m, c)
                    && c.current.as_ref().is_some_and(|i| i.state == State::Exited && i.exit_code == 0);
                if !done {
                    if idle(c) {
                        next.push(at);
                    }
                    return (next, false);
                }
            }
            Role::Main => {
                let restart = match &c.current {
                    Some(i) if i.state == State::Exited => {
                        m.container_spec(at).is_some_and(|s| restarts(m, s, c))
                    }
                    _ => true,
                };
                if idle(c) && restart {
                    next.push(at);
                }
            }
        }
    }
    (next, true)
}

/// Kills containers that failed a probe, whose spec changed, or whose state is unknown.
fn restart_unhealthy(m: &PodModel, now: Timestamp, plan: &mut Plan) {
    for (at, c) in m.containers.iter().enumerate() {
        let (Some(spec), Some(instance), None) = (m.container_spec(at), &c.current, c.op) else { continue };
        if !instance.is_live() {
            continue;
        }
        let probe_grace = |probe: Option<&orlop_types::core::v1::Probe>| {
            probe.and_then(|p| p.termination_grace_period_seconds).unwrap_or_else(|| m.grace())
        };
        let (grace, why) = match c.health.failed {
            _ if instance.state == State::Unknown => (m.grace(), KillReason::Unknown),
            _ if !in_sandbox(m, c) => (m.grace(), KillReason::SandboxChanged),
            Some(FailedProbe::Liveness) => (probe_grace(spec.liveness_probe.as_ref()), KillReason::Liveness),
            Some(FailedProbe::Startup) => (probe_grace(spec.startup_probe.as_ref()), KillReason::Startup),
            None if instance.spec_hash != spec_hash(spec) => (m.grace(), KillReason::SpecChanged),
            None => continue,
        };
        plan.push(Action::Kill { at, deadline: after(now, grace), why });
    }
}

/// Takes the next step towards starting a container. Returns whether it starts now.
fn start(m: &PodModel, at: usize, c: &ContainerModel, ready: bool, now: Timestamp, plan: &mut Plan) -> bool {
    if c.op.is_some() || c.is_live() {
        return false;
    }
    if let Some(failure) = &c.start_failure
        && !plan.due(failure.retry_at, now)
    {
        return false;
    }
    let until = if m.is_superseded(c) {
        let finished = c.current.as_ref().and_then(|i| i.finished_at);
        finished.and_then(|at| at.saturating_add(restart_all::PAUSE).ok()).filter(|until| *until > now)
    } else {
        backoff_until(c, now)
    };
    if let Some(until) = until {
        plan.wake_at(until);
        return false;
    }
    match &c.image {
        Image::Unknown => plan.push(Action::EnsureImage { at }),
        Image::Busy(_) => {}
        Image::Failed { retry_at, .. } => {
            if retry_at.is_some_and(|r| plan.due(r, now)) {
                plan.push(Action::EnsureImage { at });
            }
        }
        Image::Present(_) if ready => {
            plan.push(Action::Start { at, attempt: c.current.as_ref().map_or(0, |i| i.attempt + 1) });
            return true;
        }
        Image::Present(_) => {}
    }
    false
}

/// Returns the end of an exited container's restart back-off.
pub(crate) fn backoff_until(c: &ContainerModel, now: Timestamp) -> Option<Timestamp> {
    let exited = c.current.as_ref().filter(|i| i.state == State::Exited)?;
    c.backoff.until(exited.finished_at?, now)
}
