//! The next status of a pod: a pure function of the pod, its ConfigMaps and Secrets, and the time.
//!
//! A main container never starts and exits in the same step, so watchers see every pod that finishes as Running first.

use super::container::{Container, Role};
use super::readiness;
use super::references::{Lookup, Resolver};
use super::view::{KubeletStatus, PodView};
use crate::annotations::Behavior;
use crate::events::{normal, warning};
use crate::time::{self, Time};
use orlop_client::Occurrence;
use orlop_types::core::v1::{HostIP, PodIP};
use orlop_types::pods::PodPhase;
use orlop_types::prelude::*;
use std::collections::HashMap;
use std::net::Ipv4Addr;

/// Only pending pods are notified of their ConfigMaps and Secrets. Others check again after this time.
const CONFIG_RETRY_SECONDS: i64 = 10;
const DEADLINE_MESSAGE: &str = "Pod was active on the node longer than the specified deadline";

pub(super) struct Inputs<'a> {
    pub(super) pod: &'a PodView,
    pub(super) host_ip: Ipv4Addr,
    pub(super) pod_ip: Ipv4Addr,
    pub(super) lookup: Lookup<'a>,
    pub(super) ignores_missing_secrets: bool,
    pub(super) now: Time,
}

pub(super) struct Step {
    pub(super) status: KubeletStatus,
    pub(super) events: Vec<Occurrence>,
    /// When the status changes by itself.
    pub(super) due: Option<Time>,
}

/// Advances a pod that is not in a terminal phase.
pub(super) fn next(inputs: &Inputs<'_>) -> Step {
    let Inputs { pod, now, .. } = *inputs;
    let mut sync = PodSync::new(inputs);
    let deadline = pod.spec.active_deadline_seconds.map(|it| sync.start_time.saturating_add(it));
    sync.due.extend(deadline);

    // After a pause of the cluster, the earlier of a container's exit and the deadline decides.
    sync.exit_containers(now.min(deadline.unwrap_or(now)));
    let is_finished = sync.main_containers().all(Container::is_finished);
    let is_overdue = !is_finished && deadline.is_some_and(|deadline| deadline <= now);

    if is_finished || is_overdue || pod.is_being_deleted() {
        sync.terminate(is_overdue);
    } else if sync.start_sandbox() {
        sync.start_containers();
    }
    sync.finish()
}

struct PodSync<'a> {
    inputs: &'a Inputs<'a>,
    resolver: Resolver<'a>,
    /// `None` while there is an `annotation_error`, in which case no container starts or exits by itself.
    behavior: Option<Behavior>,
    annotation_error: Option<String>,
    start_time: Time,
    containers: Vec<Container<'a>>,
    status: KubeletStatus,
    events: Vec<Occurrence>,
    due: Vec<Time>,
}

impl<'a> PodSync<'a> {
    fn new(inputs: &'a Inputs<'a>) -> Self {
        let pod = inputs.pod;
        let mut status = pod.status.clone();

        // In the order in which they start. `finish` puts their statuses back.
        let mut containers = Vec::new();
        for (role, specs, statuses) in [
            (Role::Init, &pod.spec.init_containers, status.init_container_statuses.take()),
            (Role::Main, &pod.spec.containers, status.container_statuses.take()),
            (Role::Ephemeral, &pod.spec.ephemeral_containers, status.ephemeral_container_statuses.take()),
        ] {
            let mut old: HashMap<_, _> =
                statuses.into_iter().flatten().map(|it| (it.name.clone(), it)).collect();
            containers
                .extend(specs.iter().map(|spec| Container::new(pod, role, spec, old.remove(&spec.name))));
        }

        let behavior = Behavior::of(&pod.metadata);
        let annotation_error = behavior.as_ref().err().map(ToString::to_string);
        let new_error = annotation_error.iter().filter(|_| status.message != annotation_error);
        let events = new_error.map(|error| warning("InvalidAnnotation", error)).collect();
        status.message.clone_from(&annotation_error);
        status.reason = None;

        Self {
            inputs,
            resolver: Resolver::new(inputs.lookup, inputs.ignores_missing_secrets),
            behavior: behavior.ok(),
            annotation_error,
            start_time: time::from_field(&status.start_time).unwrap_or(inputs.now),
            containers,
            status,
            events,
            due: Vec::new(),
        }
    }

    fn main_containers(&self) -> impl Iterator<Item = &Container<'a>> {
        self.containers.iter().filter(|container| container.role == Role::Main)
    }

    fn exit_containers(&mut self, until: Time) {
        let Some(behavior) = self.behavior else { return };
        for container in &mut self.containers {
            if let Some(at) = container.exit_time(behavior).filter(|at| *at <= until) {
                container.exit(behavior.exit_code.unwrap_or(0), at);
            }
        }
    }

    fn terminate(&mut self, is_overdue: bool) {
        for container in &mut self.containers {
            container.terminate(self.inputs.now);
        }
        self.due.clear();

        let has_succeeded = !is_overdue && self.main_containers().all(|it| it.exit_code() == Some(0));
        self.status.phase = if has_succeeded { PodPhase::Succeeded } else { PodPhase::Failed };
        if is_overdue {
            self.status.reason = Some("DeadlineExceeded".to_owned());
            self.status.message = Some(DEADLINE_MESSAGE.to_owned());
            self.events.push(normal("DeadlineExceeded", DEADLINE_MESSAGE));
        }
    }

    /// Gives the pod its address once its volumes exist and its start delay is over. Returns whether it has one.
    fn start_sandbox(&mut self) -> bool {
        let Inputs { pod, pod_ip, now, .. } = *self.inputs;
        let is_new = !self.containers.iter().any(Container::has_started);
        let mount_error = if is_new { self.resolver.mount_error(&pod.spec) } else { None };
        let delay =
            self.behavior.map(|it| self.start_time + it.start_delay).filter(|end| is_new && *end > now);

        if mount_error.is_none() && delay.is_none() {
            self.status.pod_ip = Some(pod_ip.to_string());
            self.status.pod_ips = Some(vec![PodIP { ip: pod_ip.to_string() }]);
            return true;
        }

        let has_init = !pod.spec.init_containers.is_empty();
        let reason = if has_init { "PodInitializing" } else { "ContainerCreating" };
        let mut has_changed = false;
        for container in &mut self.containers {
            has_changed |= container.wait(reason, mount_error.as_deref());
        }

        self.events.extend(mount_error.filter(|_| has_changed).map(|error| warning("FailedMount", error)));
        self.due.extend(delay);
        false
    }

    fn start_containers(&mut self) {
        let now = self.inputs.now;
        let mut is_initializing = false;

        for container in &mut self.containers {
            let is_replaced = container.is_running() && container.is_outdated();
            if !is_replaced && (container.is_running() || container.is_finished()) {
                continue;
            }
            if is_initializing && container.role != Role::Ephemeral {
                container.wait("PodInitializing", None);
                continue;
            }

            if is_replaced {
                container.kill(now);
            } else if let Some(end) = container.back_off(now) {
                self.due.push(end);
                continue;
            }

            let error =
                self.annotation_error.clone().or_else(|| self.resolver.environment_error(container.spec));
            let Some(error) = error else {
                container.start(now);
                continue;
            };
            if container.wait("CreateContainerConfigError", Some(&error)) {
                container.record(warning("Failed", format!("Error: {error}")));
            }
            is_initializing |=
                matches!(container.role, Role::Init | Role::Sidecar) && !container.has_started();
            self.due.push(now + CONFIG_RETRY_SECONDS);
        }

        if self.main_containers().all(Container::has_started) {
            self.status.phase = PodPhase::Running;
        }
    }

    fn finish(self) -> Step {
        let Self { inputs, behavior, start_time, mut containers, mut status, mut events, mut due, .. } = self;
        for container in &mut containers {
            container.report(behavior);
            events.append(&mut container.events);
            due.extend(behavior.and_then(|behavior| container.exit_time(behavior)));
        }

        status.start_time = Some(time::to_field(start_time));
        status.host_ip = Some(inputs.host_ip.to_string());
        status.host_ips = Some(vec![HostIP { ip: inputs.host_ip.to_string() }]);
        status.observed_generation = inputs.pod.metadata.generation;
        status.resources.clone_from(&inputs.pod.spec.resources);
        readiness::set_conditions(&mut status, inputs.pod, &containers, inputs.now);

        for container in containers {
            let list = match container.role {
                Role::Init | Role::Sidecar => &mut status.init_container_statuses,
                Role::Main => &mut status.container_statuses,
                Role::Ephemeral => &mut status.ephemeral_container_statuses,
            };
            list.get_or_insert_default().push(container.status);
        }
        // As on a kubelet, only init containers keep the order of the spec.
        for list in status.container_statuses.iter_mut().chain(&mut status.ephemeral_container_statuses) {
            list.sort_by(|a, b| a.name.cmp(&b.name));
        }
        Step { status, events, due: due.into_iter().min() }
    }
}
