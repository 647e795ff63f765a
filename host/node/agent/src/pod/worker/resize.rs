//! Applies in-place resizes of CPU and memory to running containers.

use super::*;
use crate::admission::ResizeDecision;
use crate::container::{config, sandbox};
use crate::pod::actions::containers::ResizeError;
use crate::pod::model::{ContainerModel, Role, spec_at, spec_of};
use crate::pod::resize::{
    PendingResize, Resizing, as_reported, changes, needs_restart, wider, with_pod_limits, with_resources_of,
};

impl Worker {
    /// Starts from the resources in the last status, if the spec has changed since.
    pub(super) fn restore_resources(&mut self) {
        let reported = self.api.as_ref().and_then(|api| as_reported(&self.model.pod, &api.status));
        if let Some(reported) = reported.filter(|_| !self.handle.is_static) {
            self.model.pod = Arc::new(reported);
        }
    }

    /// Returns the pod for the model: with the requested resources if they fit, otherwise with the current ones.
    pub(super) fn admit_resize(&mut self, pod: Arc<Pod>, now: Timestamp) -> Arc<Pod> {
        let held = self.model.pod.clone();
        if self.handle.is_static || self.model.stop.is_some() || !changes(&pod, &held) {
            self.model.wanted = None;
            return pod;
        }
        let deps = &self.deps;
        let (reason, message) = match deps.resize_admitter.admit(&self.model.uid, &pod, &held) {
            ResizeDecision::Fits => {
                self.model.wanted = None;
                match &mut self.model.resizing {
                    Some(resizing) => (resizing.again, resizing.retry_at) = (true, now),
                    None => {
                        self.model.resizing = Some(Resizing {
                            before: held,
                            busy: false,
                            again: false,
                            error: None,
                            retry_at: now,
                        });
                    }
                }
                return pod;
            }
            ResizeDecision::Deferred(message) => ("Deferred", message),
            ResizeDecision::Infeasible(message) => ("Infeasible", message),
        };
        if self.model.wanted.as_ref().is_none_or(|w| w.reason != reason) {
            let event = format!("Resize{reason}");
            deps.recorder.pod_event(&pod, &self.model.uid, None, Severity::Warning, event, message.as_str());
        }
        let smaller = Arc::new(with_resources_of(&pod, &held));
        let retry_at = now.saturating_add(RETRY_DELAY).unwrap_or(now);
        self.model.wanted = Some(PendingResize { pod, reason, message: message.into(), retry_at });
        smaller
    }

    /// Advances a pending or granted resize. Returns when to run again.
    pub(super) fn resize(&mut self, now: Timestamp) -> Option<Timestamp> {
        if self.model.stop.is_some() {
            return None;
        }
        let due = self.model.wanted.as_ref().filter(|w| w.retry_at <= now).map(|w| w.pod.clone());
        if let Some(pod) = due {
            let pod = self.admit_resize(pod, now);
            self.replace_pod(pod);
        }
        if self.model.resizing.as_ref().is_some_and(|r| !r.busy && r.retry_at <= now) {
            self.apply_resize(now);
        }
        let resizing = self.model.resizing.as_ref().filter(|r| !r.busy).map(|r| r.retry_at);
        self.model.wanted.as_ref().map(|w| w.retry_at).into_iter().chain(resizing).min()
    }

    /// Whether the sandbox may still have the old limits, and nothing delays the resize. A failed resize delays no start.
    pub(super) fn resize_precedes_starts(&self) -> bool {
        self.model.resizing.as_ref().is_some_and(|resizing| resizing.error.is_none())
            && self.model.containers.iter().all(|c| !c.is_live() && c.op.is_none())
    }

    /// Returns the running containers that must restart for the resize.
    fn restarting(&self, before: &Pod) -> Vec<usize> {
        let restarts = |c: &ContainerModel| {
            let of = |pod| spec_at(pod, c.role, c.index).map(|container| with_pod_limits(&container, pod));
            let (new, old) = (of(self.model.spec()), of(spec_of(before)));
            c.is_running() && new.zip(old).is_some_and(|(new, old)| needs_restart(&new, &old))
        };
        let all = self.model.containers.iter().enumerate();
        all.filter(|(_, c)| restarts(c)).map(|(at, _)| at).collect()
    }

    fn apply_resize(&mut self, now: Timestamp) {
        let Some(before) = self.model.resizing.as_ref().map(|r| r.before.clone()) else { return };
        let restarting = self.restarting(&before);
        let Some(resizing) = &mut self.model.resizing else { return };
        // Wait for other operations: a new sandbox or container may have the old resources, and a stopping container
        // frees some.
        if self.model.sandbox_op.is_some() || self.model.containers.iter().any(|c| c.op.is_some()) {
            resizing.retry_at = after(now, 1);
            return;
        }
        let Some(sandbox) = self.model.sandbox.as_ref().filter(|s| s.ready) else {
            // Containers that start later get the new resources.
            self.model.resizing = None;
            return;
        };
        let spec = spec_of(&self.model.pod);
        let running = self
            .model
            .containers
            .iter()
            .enumerate()
            .filter(|(at, c)| c.is_running() && c.role != Role::Ephemeral && !restarting.contains(at));
        // Update all containers, because an earlier attempt may have changed some.
        let containers = running.filter_map(|(_, c)| {
            let own = spec_at(spec, c.role, c.index)?;
            Some((
                c.current.as_ref()?.id.clone(),
                config::resources(spec, &own, self.deps.facts.memory_capacity),
            ))
        });
        let containers = containers.collect();
        let wanted = sandbox::pod_resources(spec);
        let wide = wider(&sandbox::pod_resources(spec_of(&before)), &wanted);
        let last = if restarting.is_empty() { wanted } else { wide.clone() };
        (resizing.busy, resizing.again) = (true, false);
        let (deps, sandbox) = (self.deps.clone(), sandbox.id.clone());
        self.ops.push(Box::pin(async move {
            Outcome::Resized(deps.containers.resize(sandbox, [wide, last], containers).await)
        }));
    }

    pub(super) fn resized(&mut self, result: Result<(), ResizeError>, now: Timestamp) {
        let Some(resizing) = &mut self.model.resizing else { return };
        resizing.busy = false;
        if let Err(why) = result {
            (resizing.error, resizing.retry_at) =
                (Some(ErrorChain(&why).to_string().into()), now.saturating_add(RETRY_DELAY).unwrap_or(now));
            return;
        }
        (resizing.error, resizing.retry_at) = (None, now);
        if resizing.again {
            return;
        }
        let before = std::mem::replace(&mut resizing.before, self.model.pod.clone());
        let restarting = self.restarting(&before);
        for at in &restarting {
            self.kill(*at, after(now, self.model.grace()), KillReason::Resized);
        }
        // If containers restart, the pod's cgroup shrinks only after they have stopped.
        if restarting.is_empty() {
            self.model.resizing = None;
            let (pod, uid) = (&self.model.pod, &self.model.uid);
            self.deps.recorder.pod_event(
                pod,
                uid,
                None,
                Severity::Normal,
                "ResizeCompleted",
                "Pod resize completed",
            );
        }
    }
}
