//! The restart rule `RestartAllContainers`: the pod starts over in its sandbox, including its init containers.
//!
//! Each such restart begins a new *epoch*, and each container is annotated with the epoch in which it was created. A
//! container of an earlier epoch is *superseded*: it is killed if it is running, and restarts regardless of its restart
//! policy. All state is thus in the runtime, and an interrupted restart continues after the agent restarts.

use super::model::{ContainerModel, Op, PodModel, Role, State};
use jiff::SignedDuration;
use orlop_types::core::v1::Container;

/// Annotation of a container: its epoch, unless that is 0.
pub(crate) const EPOCH: &str = "orlop.dev/restart-epoch";
/// Type of the pod's condition.
pub(crate) const CONDITION: &str = "AllContainersRestarting";
/// The delay between a container's exit and its restart. As in the kubelet, there is no back-off.
pub(crate) const PAUSE: SignedDuration = SignedDuration::from_secs(1);

const ACTION: &str = "RestartAllContainers";

/// The action of the first rule that matches an exit code.
pub(crate) fn action(spec: &Container, code: i32) -> Option<&str> {
    let rule = spec.restart_policy_rules.iter().flatten().find(|rule| {
        let on = rule.exit_codes.as_ref();
        on.is_some_and(|on| {
            on.values.iter().flatten().any(|value| *value == code) != (on.operator == "NotIn")
        })
    });
    rule.map(|rule| rule.action.as_str())
}

impl PodModel {
    /// Whether any container has such a rule.
    pub(crate) fn may_restart_all(&self) -> bool {
        let all = self.spec().containers.iter().chain(self.spec().init_containers.iter().flatten());
        all.flat_map(|c| c.restart_policy_rules.iter().flatten()).any(|rule| rule.action == ACTION)
    }

    /// Brings the epoch up to date with the containers.
    pub(crate) fn advance_epoch(&mut self) {
        let epochs = self.containers.iter().enumerate().filter_map(|(at, c)| {
            let (instance, spec) = c.current.as_ref().zip(self.container_spec(at))?;
            let triggers =
                instance.state == State::Exited && action(spec, instance.exit_code) == Some(ACTION);
            Some(instance.epoch.saturating_add(u32::from(triggers && self.stop.is_none())))
        });
        self.epoch = epochs.fold(self.epoch, u32::max);
    }

    /// Returns whether the container belongs to an earlier epoch. Ephemeral containers are never superseded.
    pub(crate) fn is_superseded(&self, c: &ContainerModel) -> bool {
        let starting = (c.op == Some(Op::Starting)).then_some(c.starting_epoch);
        let epoch = starting.or(c.current.as_ref().map(|instance| instance.epoch));
        self.stop.is_none() && c.role != Role::Ephemeral && epoch.is_some_and(|epoch| epoch < self.epoch)
    }

    /// From the exit that triggers a restart until the first container has started again.
    pub(crate) fn is_restarting_all(&self) -> bool {
        let mut instances = self.containers.iter().filter_map(|c| Some((c.role, c.current.as_ref()?.epoch)));
        self.containers.iter().any(|c| self.is_superseded(c))
            && !instances.any(|(role, epoch)| role != Role::Ephemeral && epoch == self.epoch)
    }
}
