//! Initializes a worker from the sandboxes and containers that the runtime already has.

use super::{BackOff, Instance, Sandbox, State, Stop, StopKind, Timestamp, Worker};
use crate::pod::model::{Health, Image, spec_hash};
use crate::shutdown::interruption::Interruption;
use orlop_types::core::v1::ContainerStatus;

/// Sandboxes and containers of one pod, as found when the agent started.
#[derive(Debug, Default)]
pub(crate) struct RecoveredPod {
    /// Newest last.
    pub(crate) sandboxes: Vec<Sandbox>,
    /// Each instance with its container's name.
    pub(crate) containers: Vec<(String, Instance)>,
}

impl RecoveredPod {
    pub(crate) fn is_empty(&self) -> bool {
        self.sandboxes.is_empty() && self.containers.is_empty()
    }
}

impl Worker {
    /// Adopts the running containers, so that nothing restarts and readiness does not flap.
    pub(super) fn adopt(&mut self, recovered: RecoveredPod) {
        let now = Timestamp::now();
        let known = self.api.as_ref().map(|a| a.status.clone()).unwrap_or_default();
        self.model.start_time = Some(known.start_time.as_ref().map_or(now, |t| t.0));
        let fresh = recovered.containers.is_empty();
        let mut sandboxes = recovered.sandboxes;
        sandboxes.sort_by_key(|s| s.attempt);
        self.model.sandbox = sandboxes.pop();
        self.model.dead_sandboxes.extend(sandboxes.into_iter().map(|s| (s.id, false)));
        let mut containers = recovered.containers;
        containers.sort_by_key(|(_, i)| (i.attempt, i.started_at));
        for (name, instance) in containers {
            let Some(at) = self.model.position(&name) else { continue };
            let Some(spec) = self.model.container_spec(at).cloned() else { continue };
            if let Some(c) = self.model.containers.get_mut(at) {
                c.observe(instance, &spec);
            }
        }
        let reported = || {
            let first = known.container_statuses.iter().chain(&known.init_container_statuses);
            first.chain(&known.ephemeral_container_statuses).flatten()
        };
        for at in 0..self.model.containers.len() {
            let Some(spec) = self.model.container_spec(at).cloned() else { continue };
            let Some(status) = reported().find(|s| s.name == spec.name) else {
                self.restore_health(at, &spec, None);
                continue;
            };
            if fresh {
                self.restore_from_status(at, &spec, status, now);
            }
            self.restore_health(at, &spec, Some(status));
        }
        self.restore_interruption();
        if matches!(known.phase.as_deref(), Some("Succeeded" | "Failed")) {
            self.frozen = true;
            self.model.stop = Some(Stop { kind: StopKind::Finished, deadline: now });
        }
    }

    fn restore_interruption(&mut self) {
        let instances: Vec<_> = self.model.containers.iter().filter_map(|c| c.current.as_ref()).collect();
        if instances.is_empty() {
            return;
        }

        let pod_dir = self.deps.containers.config.pod_dir(&self.model.uid);
        let is_running = |id: &str| instances.iter().any(|it| *it.id == *id && it.is_live());
        self.model.interruption = Interruption::recover(&pod_dir, is_running);

        // A container that a shutdown has stopped has not crashed.
        let Some(interruption) = &self.model.interruption else { return };
        for container in &mut self.model.containers {
            if container.current.as_ref().is_some_and(|instance| interruption.has_stopped(&instance.id)) {
                container.backoff = BackOff::default();
            }
        }
    }

    /// Restores the probe results and the back-off of an instance that predates this agent.
    fn restore_health(
        &mut self,
        at: usize,
        spec: &orlop_types::core::v1::Container,
        status: Option<&ContainerStatus>,
    ) {
        let Some(c) = self.model.containers.get_mut(at) else { return };
        let Some(instance) = &mut c.current else { return };
        // A hook that was running when the agent stopped is not run again.
        instance.hook_done = true;
        let same = status
            .is_some_and(|s| s.container_id.as_deref().is_some_and(|id| id.ends_with(instance.id.as_ref())));
        c.health = match status {
            Some(s) if same && instance.state == State::Running => Health {
                started: s.started == Some(true) || spec.startup_probe.is_none(),
                ready: s.ready || spec.readiness_probe.is_none(),
                failed: None,
            },
            _ => Health::fresh(spec),
        };
        let last = c.previous.as_ref().and_then(|p| p.finished_at).or(instance.started_at);
        if let Some(last) = last {
            c.backoff = BackOff::recovered(instance.attempt, last);
        }
    }

    /// Restores a container that has run according to the API, but that the runtime does not have. It is treated as
    /// exited, with an unknown status unless the API has one.
    fn restore_from_status(
        &mut self,
        at: usize,
        spec: &orlop_types::core::v1::Container,
        status: &ContainerStatus,
        now: Timestamp,
    ) {
        let Some(id) = status.container_id.as_deref().filter(|id| !id.is_empty()) else { return };
        let Some(c) = self.model.containers.get_mut(at) else { return };
        let ended = status.state.as_ref().and_then(|s| s.terminated.as_ref());
        let began =
            status.state.as_ref().and_then(|s| s.running.as_ref()).and_then(|r| r.started_at.as_ref());
        let text = |s: Option<&String>, default: &str| -> Box<str> {
            s.map_or_else(|| default.into(), |s| s.as_str().into())
        };
        c.current = Some(Instance {
            id: id.rsplit("://").next().unwrap_or(id).into(),
            sandbox_id: "".into(),
            attempt: u32::try_from(status.restart_count).unwrap_or(0),
            state: State::Exited,
            started_at: ended.and_then(|t| t.started_at.as_ref()).or(began).map(|t| t.0),
            finished_at: Some(ended.and_then(|t| t.finished_at.as_ref()).map_or(now, |t| t.0)),
            exit_code: ended.map_or(137, |t| t.exit_code),
            reason: text(ended.and_then(|t| t.reason.as_ref()), "ContainerStatusUnknown"),
            message: text(
                ended.and_then(|t| t.message.as_ref()),
                if ended.is_some() {
                    ""
                } else {
                    "The container could not be located when the pod was terminated"
                },
            ),
            image: status.image.as_str().into(),
            image_ref: status.image_id.as_str().into(),
            spec_hash: spec_hash(spec),
            epoch: 0,
            user: None,
            hook_done: true,
        });
        c.image = Image::Unknown;
    }
}
