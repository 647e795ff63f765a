//! The states of one container, which are kept in its status, and the transitions between them.

use super::view::{ContainerSpec, PodView, RestartPolicy};
use crate::annotations::Behavior;
use crate::events::{normal, warning};
use crate::time::{self, Time};
use orlop_apimachinery::duration::GoDuration;
use orlop_batch::QUEUE_LABEL;
use orlop_client::Occurrence;
use orlop_polling::backoff;
use orlop_types::QuantityText;
use orlop_types::core::v1::{
    ContainerResizePolicy, ContainerRestartRule, ContainerState, ContainerStateRunning,
    ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, ResourceRequirements,
};
use orlop_types::prelude::*;
use std::time::Duration;

const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const EXIT_BY_SIGTERM: u8 = 143;
const HOOK_ANNOTATIONS: [&str; 2] = ["helm.sh/hook", "argocd.argoproj.io/hook"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Init,
    Sidecar,
    Main,
    Ephemeral,
}

impl Role {
    /// Returns the list in the pod's spec that has such containers.
    const fn field(self) -> &'static str {
        match self {
            Self::Init | Self::Sidecar => "initContainers",
            Self::Main => "containers",
            Self::Ephemeral => "ephemeralContainers",
        }
    }
}

pub(super) struct Container<'a> {
    pod: &'a PodView,
    pub(super) spec: &'a ContainerSpec,
    pub(super) role: Role,
    pub(super) status: ContainerStatus,
    pub(super) events: Vec<Occurrence>,
}

/// Returns whether a pod is like that of `kubectl run --restart=Never`: no owner, hook or queue waits for its end.
fn is_fixture(pod: &PodView) -> bool {
    let is_hook = HOOK_ANNOTATIONS.iter().any(|key| pod.annotation(key).is_some());
    let is_awaited = is_hook || pod.label(QUEUE_LABEL).is_some() || !pod.owner_references().is_empty();

    pod.spec.restart_policy == RestartPolicy::Never && !is_awaited
}

/// Returns the request and the limit for one resource.
fn amounts<'a>(resources: &'a Option<ResourceRequirements>, name: &str) -> [Option<&'a QuantityText>; 2] {
    let Some(resources) = resources else { return [None, None] };
    [&resources.requests, &resources.limits].map(|list| list.as_ref()?.get(name))
}

impl<'a> Container<'a> {
    /// An init container that always restarts gets the role of a sidecar.
    pub(super) fn new(
        pod: &'a PodView,
        role: Role,
        spec: &'a ContainerSpec,
        status: Option<ContainerStatus>,
    ) -> Self {
        let is_sidecar = role == Role::Init && spec.restart_policy == Some(RestartPolicy::Always);
        let status = status.unwrap_or_else(|| ContainerStatus {
            name: spec.name.clone(),
            image: spec.image.clone(),
            last_state: Some(ContainerState::default()),
            ..ContainerStatus::default()
        });
        Self { pod, spec, role: if is_sidecar { Role::Sidecar } else { role }, status, events: Vec::new() }
    }

    pub(super) fn name(&self) -> &'a str {
        &self.spec.name
    }

    fn running(&self) -> Option<&ContainerStateRunning> {
        self.status.state.as_ref()?.running.as_ref()
    }

    fn terminated(&self) -> Option<&ContainerStateTerminated> {
        self.status.state.as_ref()?.terminated.as_ref()
    }

    fn previous_run(&self) -> Option<&ContainerStateTerminated> {
        self.status.last_state.as_ref()?.terminated.as_ref()
    }

    pub(super) fn has_started(&self) -> bool {
        self.status.container_id.is_some() || self.is_running()
    }

    pub(super) fn is_running(&self) -> bool {
        self.running().is_some()
    }

    pub(super) fn is_ready(&self) -> bool {
        self.status.ready
    }

    pub(super) fn exit_code(&self) -> Option<i32> {
        self.terminated().map(|it| it.exit_code)
    }

    /// Whether it has exited and will not be restarted.
    pub(super) fn is_finished(&self) -> bool {
        self.exit_code().is_some_and(|code| !self.restarts_after(code))
    }

    fn restart_policy(&self) -> RestartPolicy {
        match self.role {
            Role::Init | Role::Ephemeral => RestartPolicy::Never,
            _ => self.spec.restart_policy.as_ref().unwrap_or(&self.pod.spec.restart_policy).clone(),
        }
    }

    fn restarts_after(&self, code: i32) -> bool {
        let matches = |rule: &ContainerRestartRule| {
            rule.exit_codes.as_ref().is_none_or(|codes| {
                codes.values.iter().flatten().any(|value| *value == code) == (codes.operator == "In")
            })
        };

        match self.restart_policy() {
            _ if self.role == Role::Main && self.spec.restart_policy_rules.iter().any(matches) => true,
            RestartPolicy::Never => false,
            RestartPolicy::OnFailure => code != 0,
            _ => true,
        }
    }

    /// Returns after how many seconds a main container exits by itself.
    fn run_time(&self, behavior: Behavior) -> Option<i64> {
        // With `stdinOnce`, it serves one attached client. None can attach, and `kubectl run -i` waits for its exit.
        let is_kept = is_fixture(self.pod) && !self.spec.stdin_once;
        let is_server = self.restart_policy() == RestartPolicy::Always || is_kept;
        let exits = behavior.exit_code.is_some() || !is_server;
        behavior.run_time.or(exits.then_some(0)).filter(|_| self.role == Role::Main)
    }

    /// Returns when a running container exits by itself.
    pub(super) fn exit_time(&self, behavior: Behavior) -> Option<Time> {
        Some(time::from_field(&self.running()?.started_at)? + self.run_time(behavior)?)
    }

    /// Whether a new image or a resize requires a restart.
    pub(super) fn is_outdated(&self) -> bool {
        let is_resized = |policy: &ContainerResizePolicy| {
            let name = &policy.resource_name;
            policy.restart_policy == "RestartContainer"
                && amounts(&self.spec.resources, name) != amounts(&self.status.resources, name)
        };
        self.spec.image != self.status.image || self.spec.resize_policy.iter().any(is_resized)
    }

    pub(super) fn start(&mut self, now: Time) {
        let restarts = self.status.restart_count.saturating_add(self.has_started().into());
        let running = ContainerStateRunning { started_at: Some(time::to_field(now)) };

        self.set_state(ContainerState { running: Some(running), ..ContainerState::default() });
        self.status.restart_count = restarts;
        self.status.container_id = Some(format!("simulated://{}-{}-{restarts}", self.pod.uid(), self.name()));
        self.status.image.clone_from(&self.spec.image);
        self.status.image_id = format!("simulated://{}", self.spec.image);

        self.record(normal("Started", format!("Started simulated container {}", self.name())));
        if self.role == Role::Init {
            self.exit(0, now);
        }
    }

    pub(super) fn exit(&mut self, code: u8, at: Time) {
        self.set_terminated(ContainerStateTerminated {
            container_id: self.status.container_id.clone(),
            exit_code: code.into(),
            reason: Some(if code == 0 { "Completed" } else { "Error" }.to_owned()),
            started_at: self.running().and_then(|running| running.started_at.clone()),
            finished_at: Some(time::to_field(at)),
            ..ContainerStateTerminated::default()
        });
    }

    /// Stops a running container. A server exits cleanly, and unfinished work fails.
    pub(super) fn kill(&mut self, now: Time) {
        let is_server = self.restart_policy() == RestartPolicy::Always;
        self.record(normal("Killing", format!("Stopping container {}", self.name())));
        self.exit(if is_server { 0 } else { EXIT_BY_SIGTERM }, now);
    }

    /// Gives the container of a pod that ends its final state.
    pub(super) fn terminate(&mut self, now: Time) {
        if self.is_running() {
            self.kill(now);
        } else if self.exit_code().is_none() && self.previous_run().is_some() {
            self.status.state = self.status.last_state.replace(ContainerState::default());
        } else if self.exit_code().is_none() {
            self.set_terminated(ContainerStateTerminated {
                exit_code: 137,
                reason: Some("ContainerStatusUnknown".to_owned()),
                message: Some("The container could not be located when the pod was terminated".to_owned()),
                ..ContainerStateTerminated::default()
            });
        }
    }

    /// Sets a waiting state, and returns whether it is new.
    pub(super) fn wait(&mut self, reason: &str, message: Option<&str>) -> bool {
        let waiting = Some(ContainerStateWaiting {
            reason: Some(reason.to_owned()),
            message: message.map(str::to_owned),
        });

        let is_new = self.status.state.as_ref().is_none_or(|state| state.waiting != waiting);
        self.set_state(ContainerState { waiting, ..ContainerState::default() });
        is_new
    }

    /// Enters `CrashLoopBackOff` if it is too early for a restart, and returns when that ends.
    pub(super) fn back_off(&mut self, now: Time) -> Option<Time> {
        let last_run = self.terminated().or(self.previous_run())?;
        let finished = time::from_field(&last_run.finished_at)?;
        let ran_long =
            finished - time::from_field(&last_run.started_at)? > 2 * MAX_BACKOFF.as_secs().cast_signed();

        let restarts = i64::from(self.status.restart_count);
        let delay = backoff::delay(INITIAL_BACKOFF, MAX_BACKOFF, u32::try_from(restarts - 1).unwrap_or(0));
        let seconds = delay.as_secs().cast_signed();
        if restarts == 0 || ran_long || self.is_outdated() || finished + seconds <= now {
            return None;
        }

        let pod = format!("{}_{}({})", self.pod.name(), self.pod.namespace(), self.pod.uid());
        let name = self.name();
        let delay = GoDuration::from(delay);
        let message = format!("back-off {delay} restarting failed container={name} pod={pod}");
        if self.wait("CrashLoopBackOff", Some(&message)) {
            self.record(warning(
                "BackOff",
                format!("Back-off restarting failed container {name} in pod {pod}"),
            ));
        }
        Some(finished + seconds)
    }

    /// Sets the fields that follow from the state. Without a valid behavior, readiness does not change.
    pub(super) fn report(&mut self, behavior: Option<Behavior>) {
        // A container that crashes at once must not make its Deployment available for a moment.
        let passes_probe =
            behavior.map_or(self.is_ready(), |it| !it.is_unready && self.run_time(it) != Some(0));
        let is_ready = match self.role {
            Role::Init => self.exit_code() == Some(0),
            Role::Sidecar => self.is_running(),
            Role::Main => self.is_running() && passes_probe,
            Role::Ephemeral => false,
        };
        self.status.ready = is_ready;
        if self.role == Role::Ephemeral {
            return;
        }

        self.status.started = Some(self.is_running());
        if self.has_started() {
            let resources = self.spec.resources.clone().map(|it| ResourceRequirements { claims: None, ..it });
            self.status.allocated_resources = resources.as_ref().and_then(|it| it.requests.clone());
            self.status.resources = resources;
        }
    }

    pub(super) fn record(&mut self, event: Occurrence) {
        self.events.push(Occurrence {
            field_path: format!("spec.{}{{{}}}", self.role.field(), self.name()),
            ..event
        });
    }

    fn set_terminated(&mut self, terminated: ContainerStateTerminated) {
        self.set_state(ContainerState { terminated: Some(terminated), ..ContainerState::default() });
    }

    fn set_state(&mut self, state: ContainerState) {
        if let Some(previous) = self.status.state.replace(state).filter(|it| it.terminated.is_some()) {
            self.status.last_state = Some(previous);
        }
    }
}
