//! Ephemeral containers (`spec.ephemeralContainers`), which are added to a running pod for debugging. They start once
//! and are independent of the other containers.

use super::model::{ContainerModel, PodModel, Role, State, spec_of};
use orlop_types::core::v1::{Container, EphemeralContainer, PodSpec};
use std::borrow::Cow;

/// Converts an ephemeral container to a regular one, dropping its target.
pub(crate) fn as_container(ephemeral: &EphemeralContainer) -> Container {
    let e = ephemeral.clone();
    Container {
        args: e.args,
        command: e.command,
        env: e.env,
        env_from: e.env_from,
        image: e.image,
        image_pull_policy: e.image_pull_policy,
        name: e.name,
        security_context: e.security_context,
        stdin: e.stdin,
        stdin_once: e.stdin_once,
        termination_message_path: e.termination_message_path,
        termination_message_policy: e.termination_message_policy,
        tty: e.tty,
        volume_devices: e.volume_devices,
        volume_mounts: e.volume_mounts,
        working_dir: e.working_dir,
        // The API forbids the other fields.
        ..Container::default()
    }
}

/// Iterates over the regular, init and ephemeral containers.
pub(crate) fn all_containers(spec: &PodSpec) -> impl Iterator<Item = Cow<'_, Container>> {
    let first = spec.containers.iter().chain(spec.init_containers.iter().flatten()).map(Cow::Borrowed);
    first.chain(spec.ephemeral_containers.iter().flatten().map(|e| Cow::Owned(as_container(e))))
}

impl PodModel {
    /// Adds the pod's new ephemeral containers to the model. They are never removed.
    pub(crate) fn take_ephemeral(&mut self) {
        let known = self.ephemeral.len();
        let all = spec_of(&self.pod).ephemeral_containers.iter().flatten();
        let new: Vec<Container> = all.skip(known).map(as_container).collect();
        for (i, spec) in new.into_iter().enumerate() {
            self.containers.push(ContainerModel::new(Role::Ephemeral, known + i, &spec));
            self.ephemeral.push(spec);
        }
    }

    /// Returns the name of an ephemeral container's target, and its ID if it is running.
    pub(crate) fn target_of(&self, at: usize) -> Option<(&str, Option<Box<str>>)> {
        let c = self.containers.get(at).filter(|c| c.role == Role::Ephemeral)?;
        let ephemeral = self.spec().ephemeral_containers.as_ref()?.get(c.index)?;
        let name = ephemeral.target_container_name.as_deref().filter(|name| !name.is_empty())?;
        let target = self.position(name).and_then(|at| self.containers.get(at)?.current.as_ref());
        Some((name, target.filter(|i| i.state == State::Running).map(|i| i.id.clone())))
    }
}
