//! `status` of a pod, as the kubelet writes it: a pure function of the model.
//!
//! Source of phases, conditions and reasons: `pkg/kubelet/kubelet_pods.go` and
//! `pkg/kubelet/status/generate.go`.

use super::decide::{backoff_until, finished, next_to_start, restarts};
use super::model::{ContainerModel, Image, Instance, PodModel, Role, State, spec_at, spec_of};
use super::restart_all;
use crate::qos;
use jiff::Timestamp;
use orlop_apimachinery::duration::GoDuration;
use orlop_types::core::v1 as core;
use orlop_types::meta::v1::Time;
use std::net::IpAddr;

#[cfg(test)]
mod tests;

/// The properties of the node that appear in a pod's status.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostFacts<'a> {
    pub(crate) runtime: &'a str,
    pub(crate) recursive_read_only: bool,
    pub(crate) ip: IpAddr,
}

/// Truncates to seconds, because the API stores no fractions.
fn time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// Waiting reason and message; upstream's `ContainerStateWaiting`.
fn waiting(reason: &str, message: Option<String>) -> core::ContainerState {
    let waiting = core::ContainerStateWaiting { reason: Some(reason.to_owned()), message };
    core::ContainerState { waiting: Some(waiting), ..Default::default() }
}

/// Adds the runtime's prefix to container IDs and resolves `recursiveReadOnly: IfPossible`.
fn with_runtime_details(mut status: core::ContainerStatus, host: HostFacts<'_>) -> core::ContainerStatus {
    let ended = status
        .state
        .iter_mut()
        .chain(&mut status.last_state)
        .filter_map(|s| s.terminated.as_mut()?.container_id.as_mut());
    for id in ended.chain(&mut status.container_id).filter(|id| !id.contains("://")) {
        *id = format!("{}://{id}", host.runtime);
    }
    for mode in status.volume_mounts.iter_mut().flatten().filter_map(|m| m.recursive_read_only.as_mut()) {
        if mode == "IfPossible" {
            *mode = if host.recursive_read_only { "Enabled" } else { "Disabled" }.to_owned();
        }
    }
    status
}

fn terminated(i: &Instance) -> core::ContainerState {
    let none_if_empty = |s: &str| (!s.is_empty()).then(|| s.to_owned());
    let reason =
        if i.reason.is_empty() { if i.exit_code == 0 { "Completed" } else { "Error" } } else { &i.reason };
    let terminated = core::ContainerStateTerminated {
        container_id: Some(i.id.to_string()),
        exit_code: i.exit_code,
        finished_at: i.finished_at.map(time),
        message: none_if_empty(&i.message),
        reason: Some(reason.to_owned()),
        signal: None,
        started_at: i.started_at.map(time),
    };
    core::ContainerState { terminated: Some(terminated), ..Default::default() }
}

fn running(i: &Instance) -> core::ContainerState {
    let running = core::ContainerStateRunning { started_at: i.started_at.map(time) };
    core::ContainerState { running: Some(running), ..Default::default() }
}

/// `message` of `CrashLoopBackOff`.
pub(crate) fn crash_loop_message(m: &PodModel, c: &ContainerModel, name: &str) -> String {
    format!(
        "back-off {} restarting failed container={name} pod={}_{}({})",
        GoDuration::from(c.backoff.delay()),
        m.name(),
        m.namespace(),
        m.uid
    )
}

fn container_status(m: &PodModel, at: usize, now: Timestamp) -> Option<core::ContainerStatus> {
    let c = m.containers.get(at)?;
    let spec = m.container_spec(at)?;
    let has_init = m.spec().init_containers.as_ref().is_some_and(|i| !i.is_empty());
    let default_reason = if has_init { "PodInitializing" } else { "ContainerCreating" };
    let mut last_state = c.previous.as_ref().filter(|p| p.state == State::Exited).map(terminated);
    let blocked = blocked_on(m, c, spec, now);
    let mut state = match &c.current {
        Some(i) if i.state == State::Running => running(i),
        Some(i) if i.state == State::Exited => terminated(i),
        _ => waiting(default_reason, None),
    };
    if !c.is_live()
        && m.stop.is_none()
        && let Some((reason, message)) = blocked
        && c.current.as_ref().is_none_or(|_| restarts(m, spec, c))
    {
        if state.terminated.is_some() {
            last_state = Some(state);
        }
        state = waiting(reason, message);
    }
    let ready = match c.role {
        _ if m.is_superseded(c) => false,
        Role::Init => c.current.as_ref().is_some_and(|i| i.state == State::Exited && i.exit_code == 0),
        Role::Sidecar | Role::Main => c.is_started() && c.health.ready,
        Role::Ephemeral => false,
    };
    let started = match c.role {
        Role::Init => c.is_running(),
        _ => c.is_started(),
    };
    let requests = spec.resources.as_ref().and_then(|r| r.requests.clone());
    let live = c.is_live();
    Some(core::ContainerStatus {
        name: spec.name.clone(),
        image: match &c.current {
            Some(i) if !i.image.is_empty() => i.image.to_string(),
            _ => spec.image.clone().unwrap_or_default(),
        },
        image_id: c.current.as_ref().map(|i| i.image_ref.to_string()).unwrap_or_default(),
        container_id: c.current.as_ref().map(|i| i.id.to_string()),
        state: Some(state),
        last_state: Some(last_state.unwrap_or_default()),
        ready,
        started: (c.role != Role::Ephemeral).then_some(started),
        restart_count: i32::try_from(c.restart_count()).unwrap_or(i32::MAX),
        allocated_resources: requests.filter(|r| c.current.is_some() && !r.is_empty()),
        resources: c.current.is_some().then(|| core::ResourceRequirements {
            claims: None,
            ..actual_resources(m, c, spec).unwrap_or_default()
        }),
        user: c.current.as_ref().filter(|_| live).and_then(|i| i.user.as_ref()).map(|u| {
            core::ContainerUser {
                linux: Some(core::LinuxContainerUser {
                    uid: u.uid,
                    gid: u.gid,
                    supplemental_groups: Some(u.supplemental_groups.clone()),
                }),
            }
        }),
        volume_mounts: spec.volume_mounts.as_ref().filter(|v| !v.is_empty()).map(|mounts| {
            mounts
                .iter()
                .map(|v| core::VolumeMountStatus {
                    name: v.name.clone(),
                    mount_path: v.mount_path.clone(),
                    read_only: v.read_only.filter(|r| *r),
                    recursive_read_only: v
                        .read_only
                        .filter(|r| *r)
                        .map(|_| v.recursive_read_only.as_deref().unwrap_or("Disabled").to_owned()),
                    ..Default::default()
                })
                .collect()
        }),
        ..Default::default()
    })
}

/// Returns a container's actual resources. During a resize, these are the previous ones.
fn actual_resources(
    m: &PodModel,
    c: &ContainerModel,
    spec: &core::Container,
) -> Option<core::ResourceRequirements> {
    let before = m.resizing.as_ref().and_then(|r| spec_at(spec_of(&r.before), c.role, c.index));
    before.map_or_else(|| spec.resources.clone(), |before| before.resources.clone())
}

/// Returns the waiting reason and message if something keeps a container from starting.
fn blocked_on(
    m: &PodModel,
    c: &ContainerModel,
    spec: &core::Container,
    now: Timestamp,
) -> Option<(&'static str, Option<String>)> {
    match &c.image {
        Image::Failed { reason, message, .. } | Image::Busy(Some((reason, message))) => {
            return Some((reason, Some(message.to_string())));
        }
        _ => {}
    }
    let waits = backoff_until(c, now).is_some() && c.op.is_none() && !m.is_superseded(c);
    if let Some(failure) = &c.start_failure
        && (!waits || failure.retry_at > now)
    {
        return Some((failure.reason, Some(failure.message.to_string())));
    }
    if m.is_superseded(c) {
        return Some(("RestartingAllContainers", Some("A restart rule restarts all containers".to_owned())));
    }
    waits.then(|| ("CrashLoopBackOff", Some(crash_loop_message(m, c, &spec.name))))
}

/// Marks the remaining containers of a finished pod as terminated with an unknown status, like upstream's
/// `TerminatePod`. Containers that were never due to start stay waiting.
fn terminate(has_init: bool, init: &mut [core::ContainerStatus], main: &mut [core::ContainerStatus]) {
    /// Returns the exit code of a terminated state.
    fn ended(state: Option<&core::ContainerState>) -> Option<i32> {
        state?.terminated.as_ref().map(|t| t.exit_code)
    }
    let waits = |c: &core::ContainerStatus| c.state.as_ref().is_some_and(|s| s.waiting.is_some());
    let succeeded = |c: &core::ContainerStatus| {
        ended(c.last_state.as_ref()) == Some(0) || ended(c.state.as_ref()) == Some(0)
    };
    let began = |c: &core::ContainerStatus| !waits(c) || ended(c.last_state.as_ref()).is_some();
    let initialized = !has_init || main.iter().any(began) || init.last().is_some_and(succeeded);
    // At least the first init container was due to start.
    let tried = init.iter().rposition(began).map_or(1, |last| last + 1);
    let main = main.iter_mut().filter(|_| initialized);
    for container in init.iter_mut().take(tried).chain(main) {
        if ended(container.state.as_ref()).is_some() {
            continue;
        }
        let unknown = core::ContainerStateTerminated {
            exit_code: 137,
            reason: Some("ContainerStatusUnknown".into()),
            message: Some("The container could not be located when the pod was terminated".into()),
            ..Default::default()
        };
        container.state = Some(core::ContainerState { terminated: Some(unknown), ..Default::default() });
    }
}

/// `status.phase`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Pending,
    Running,
    Succeeded,
    Failed,
}

impl Phase {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
        }
    }
}

/// Computes the phase. A terminal phase is final, because the model of a finished pod never changes back.
pub(crate) fn phase(m: &PodModel) -> Phase {
    let exited = |c: &ContainerModel| c.current.as_ref().is_some_and(|i| i.state == State::Exited);
    let succeeded = |c: &ContainerModel| exited(c) && c.current.as_ref().is_some_and(|i| i.exit_code == 0);
    let settled = |c: &ContainerModel| !c.is_live() && c.op.is_none();
    if m.failure.is_some() {
        return Phase::Failed;
    }
    let mains = || m.containers.iter().filter(|c| c.role == Role::Main);
    if (m.stop.is_some() || finished(m))
        && m.containers.iter().filter(|c| c.role != Role::Sidecar).all(settled)
    {
        return if mains().all(succeeded) { Phase::Succeeded } else { Phase::Failed };
    }
    let init_pending = m.containers.iter().any(|c| match c.role {
        Role::Init => !succeeded(c),
        Role::Sidecar => c.current.is_none() || (!c.is_started() && !exited(c)),
        Role::Main | Role::Ephemeral => false,
    });
    // Init containers that run again in a new sandbox do not reset the phase if the main containers have already run.
    if init_pending && !mains().any(|c| c.current.is_some()) {
        return Phase::Pending;
    }
    let never_started = |c: &&ContainerModel| {
        c.current.as_ref().is_none_or(|i| i.state == State::Created && c.previous.is_none())
    };
    if mains().any(|c| never_started(&c)) {
        return Phase::Pending;
    }
    Phase::Running
}

struct Conditions<'a> {
    m: &'a PodModel,
    old: &'a [core::PodCondition],
    now: Timestamp,
    out: Vec<core::PodCondition>,
}

impl Conditions<'_> {
    fn set(&mut self, kind: &str, verdict: Result<(), (&str, Option<String>)>, reason: Option<&str>) {
        let (status, reason, message) = match verdict {
            Ok(()) => ("True", reason.map(str::to_owned), None),
            Err((why, message)) => ("False", (!why.is_empty()).then(|| why.to_owned()), message),
        };
        let before = self.old.iter().find(|c| c.type_ == kind);
        let since = match before {
            Some(c) if c.status == status => c.last_transition_time.clone(),
            _ => Some(time(self.now)),
        };
        self.out.push(core::PodCondition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason,
            message,
            last_probe_time: None,
            last_transition_time: since,
            observed_generation: self.m.pod.metadata.generation,
        });
    }
}

fn names(list: &[&str]) -> String {
    format!("[{}]", list.join(" "))
}

/// Computes the conditions that the node owns, keeping the transition times of `old`.
fn conditions(
    m: &PodModel,
    phase: Phase,
    old: &[core::PodCondition],
    now: Timestamp,
) -> Vec<core::PodCondition> {
    let mut all = Conditions { m, old, now, out: Vec::with_capacity(5) };
    let sandbox_ready = m.sandbox.as_ref().is_some_and(|s| s.ready && !s.stopped);
    let no = |reason| Err((reason, None));
    all.set("PodReadyToStartContainers", if sandbox_ready { Ok(()) } else { no("") }, None);

    let (_, init_done) = next_to_start(m);
    let mains_began = m.containers.iter().any(|c| c.role == Role::Main && c.current.is_some());
    let incomplete: Vec<&str> = m
        .containers
        .iter()
        .enumerate()
        .filter(|(_, c)| match c.role {
            Role::Init | Role::Sidecar if m.is_superseded(c) => true,
            Role::Init => !c.current.as_ref().is_some_and(|i| i.state == State::Exited && i.exit_code == 0),
            Role::Sidecar => !c.is_started() && !mains_began,
            Role::Main | Role::Ephemeral => false,
        })
        .filter_map(|(at, _)| m.container_spec(at).map(|s| s.name.as_str()))
        .collect();
    let has_init = m.containers.iter().any(|c| c.role.is_init());
    if phase == Phase::Succeeded {
        all.set("Initialized", Ok(()), Some("PodCompleted"));
    } else if !has_init || incomplete.is_empty() || (mains_began && (init_done || m.epoch > 0)) {
        all.set("Initialized", Ok(()), None);
    } else {
        let message = format!("containers with incomplete status: {}", names(&incomplete));
        all.set("Initialized", Err(("ContainersNotInitialized", Some(message))), None);
    }

    let unready: Vec<&str> = m
        .containers
        .iter()
        .enumerate()
        .filter(|(_, c)| matches!(c.role, Role::Main | Role::Sidecar))
        .filter(|(_, c)| m.is_superseded(c) || !(c.is_started() && c.health.ready))
        .filter_map(|(at, _)| m.container_spec(at).map(|s| s.name.as_str()))
        .collect();
    let containers_ready = match phase {
        Phase::Succeeded => no("PodCompleted"),
        Phase::Failed => no("PodFailed"),
        _ if unready.is_empty() => Ok(()),
        _ => {
            let message = format!("containers with unready status: {}", names(&unready));
            Err(("ContainersNotReady", Some(message)))
        }
    };
    let ready = match &containers_ready {
        Err((reason, message)) => Err((*reason, message.clone())),
        Ok(()) => readiness_gates(m, old),
    };
    all.set("Ready", ready, None);
    all.set("ContainersReady", containers_ready, None);

    match old.iter().find(|c| c.type_ == "PodScheduled") {
        Some(scheduled) => all.out.push(core::PodCondition {
            observed_generation: m.pod.metadata.generation.or(scheduled.observed_generation),
            ..scheduled.clone()
        }),
        None => all.set("PodScheduled", Ok(()), None),
    }
    let restarts_all = m.is_restarting_all();
    if m.may_restart_all() && !restarts_all {
        let reason = match phase {
            Phase::Succeeded => "PodCompleted",
            Phase::Failed => "PodFailed",
            Phase::Pending | Phase::Running => "",
        };
        all.set(restart_all::CONDITION, no(reason), None);
    }
    let mut set_true = |kind: &str, reason: Option<&str>, message: Option<&str>| {
        all.set(kind, Ok(()), reason);
        if let Some(condition) = all.out.last_mut() {
            condition.message = message.map(str::to_owned);
        }
    };
    if restarts_all {
        let message = "container exited with restart policy rule";
        set_true(restart_all::CONDITION, Some("RestartAllContainersStarted"), Some(message));
    }
    if let Some(message) = &m.disruption {
        set_true("DisruptionTarget", Some("TerminationByKubelet"), Some(message));
    }
    if let Some(wanted) = &m.wanted {
        set_true("PodResizePending", Some(wanted.reason), Some(&wanted.message));
    }
    if let Some(resizing) = &m.resizing {
        let error = resizing.error.as_deref();
        set_true("PodResizeInProgress", error.map(|_| "Error"), error);
    }
    if matches!(phase, Phase::Succeeded | Phase::Failed) && m.disruption.is_none() {
        all.out.extend(shutdown_condition(m, old));
    }
    all.out
}

/// Reports that a pod has ended because of a shutdown. An earlier disruption remains the cause.
fn shutdown_condition(m: &PodModel, old: &[core::PodCondition]) -> Option<core::PodCondition> {
    let since = m.interrupted_at()?;
    let earlier = old.iter().find(|c| c.type_ == "DisruptionTarget" && c.status == "True");

    Some(earlier.cloned().unwrap_or_else(|| core::PodCondition {
        type_: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
        reason: Some("TerminationByKubelet".to_owned()),
        message: Some(crate::shutdown::MESSAGE.to_owned()),
        last_probe_time: None,
        // The Job controller compares this with the exits of the job's other pods.
        last_transition_time: Some(time(since)),
        observed_generation: m.pod.metadata.generation,
    }))
}

fn readiness_gates(m: &PodModel, old: &[core::PodCondition]) -> Result<(), (&'static str, Option<String>)> {
    let mut errors = Vec::new();
    for gate in m.spec().readiness_gates.iter().flatten() {
        let kind = &gate.condition_type;
        match old.iter().find(|c| c.type_ == *kind) {
            None => errors
                .push(format!("corresponding condition of pod readiness gate \"{kind}\" does not exist.")),
            Some(c) if c.status != "True" => errors.push(format!(
                "the status of pod readiness gate \"{kind}\" is not \"True\", but {}",
                c.status
            )),
            Some(_) => {}
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(("ReadinessGatesNotReady", Some(errors.join(", ")))) }
}

/// Computes the whole status. `old_conditions` are the last seen conditions of the API object. Conditions of other
/// writers are not included in the result.
pub(crate) fn pod_status(
    m: &PodModel,
    host: HostFacts<'_>,
    old_conditions: &[core::PodCondition],
    now: Timestamp,
) -> core::PodStatus {
    let phase = phase(m);
    let group = |belongs: fn(Role) -> bool| -> Vec<core::ContainerStatus> {
        m.containers
            .iter()
            .enumerate()
            .filter(|(_, c)| belongs(c.role) && !m.rejected)
            .filter_map(|(at, _)| container_status(m, at, now))
            .map(|status| with_runtime_details(status, host))
            .collect()
    };
    let (mut init, mut main) = (group(Role::is_init), group(|role| role == Role::Main));
    let mut ephemeral = group(|role| role == Role::Ephemeral);

    // Only init containers keep the order of the spec.
    for statuses in [&mut main, &mut ephemeral] {
        statuses.sort_by(|a, b| a.name.cmp(&b.name));
    }
    if m.stop.is_some() && !m.has_live_containers() && matches!(phase, Phase::Succeeded | Phase::Failed) {
        terminate(m.containers.iter().any(|c| c.role.is_init()), &mut init, &mut main);
    }
    let host_network = m.spec().host_network == Some(true);
    let ips: Vec<IpAddr> = match &m.sandbox {
        Some(_) if host_network => vec![host.ip],
        Some(s) => s.ips.clone(),
        None => Vec::new(),
    };
    core::PodStatus {
        phase: Some(phase.as_str().to_owned()),
        conditions: Some(conditions(m, phase, old_conditions, now)),
        container_statuses: Some(main).filter(|list| !list.is_empty()),
        init_container_statuses: Some(init).filter(|list| !list.is_empty()),
        ephemeral_container_statuses: Some(ephemeral).filter(|list| !list.is_empty()),
        host_ip: Some(host.ip.to_string()),
        host_ips: Some(vec![core::HostIP { ip: host.ip.to_string() }]),
        pod_ip: ips.first().map(ToString::to_string),
        pod_ips: (!ips.is_empty()).then(|| ips.iter().map(|ip| core::PodIP { ip: ip.to_string() }).collect()),
        qos_class: Some(qos::class_of(m.spec()).as_str().to_owned()),
        allocated_resources: super::resize::allocated(m.spec()),
        resources: spec_of(m.resizing.as_ref().map_or(&m.pod, |resizing| &resizing.before)).resources.clone(),
        start_time: m.start_time.map(time),
        observed_generation: m.pod.metadata.generation,
        reason: m.failure.as_ref().map(|(reason, _)| reason.to_string()),
        message: m.failure.as_ref().map(|(_, message)| message.to_string()),
        ..Default::default()
    }
}
