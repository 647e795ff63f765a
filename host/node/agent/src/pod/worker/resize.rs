//! Gives containers other amounts of processor time and memory while they run.

use super::*;
use crate::allocations::cpus::exclusive;
use crate::container::{config, sandbox};
use crate::pod::ephemeral::all_containers;
use crate::pod::model::{ContainerModel, Role, spec_at, spec_of};
use crate::pod::resize::{
    Resizing, Wanted, as_reported, changes, grows, needs_restart, wider, with_pod_limits, with_resources_of,
};
use crate::pods::admission::{Room, room};

impl Worker {
    /// Begins with what containers had when they were last reported, where the spec was changed since.
    pub(super) fn recall_resources(&mut self) {
        let reported = self.api.as_ref().and_then(|api| as_reported(&self.model.pod, &api.status));
        if let Some(reported) = reported.filter(|_| !self.handle.is_static) {
            self.model.pod = Arc::new(reported);
        }
    }

    /// The pod as the model is to have it: with the resources that it wants if there is room, else with those that it has.
    pub(super) fn sized(&mut self, pod: Arc<Pod>, now: Timestamp) -> Arc<Pod> {
        let held = self.model.pod.clone();
        if self.handle.is_static || self.model.stop.is_some() || !changes(&pod, &held) {
            self.model.wanted = None;
            return pod;
        }
        let shared = &self.shared;
        let own_cpus = |pod| all_containers(spec_of(pod)).map(move |c| exclusive(spec_of(pod), &c));
        let room = if shared.config.static_cpus.is_some()
            && own_cpus(&pod).zip(own_cpus(&held)).any(|(new, old)| new != old)
        {
            Room::Never(
                "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"".to_owned(),
            )
        } else if grows(&pod, &held) {
            room(&shared.registry, &shared.allocatable, &self.model.uid, &pod)
        } else {
            Room::Fits
        };
        let (reason, message) = match room {
            Room::Fits => {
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
            Room::Later(message) => ("Deferred", message),
            Room::Never(message) => ("Infeasible", message),
        };
        if self.model.wanted.as_ref().is_none_or(|w| w.reason != reason) {
            let event = format!("Resize{reason}");
            shared.event(&pod, &self.model.uid, None, Severity::Warning, event, message.as_str());
        }
        let smaller = Arc::new(with_resources_of(&pod, &held));
        let retry_at = now.saturating_add(RETRY).unwrap_or(now);
        self.model.wanted = Some(Wanted { pod, reason, message: message.into(), retry_at });
        smaller
    }

    /// Goes on with what is to change. Returns when to look again.
    pub(super) fn resize(&mut self, now: Timestamp) -> Option<Timestamp> {
        if self.model.stop.is_some() {
            return None;
        }
        let due = self.model.wanted.as_ref().filter(|w| w.retry_at <= now).map(|w| w.pod.clone());
        if let Some(pod) = due {
            self.model.pod = self.sized(pod, now);
        }
        if self.model.resizing.as_ref().is_some_and(|r| !r.busy && r.retry_at <= now) {
            self.grant(now);
        }
        let resizing = self.model.resizing.as_ref().filter(|r| !r.busy).map(|r| r.retry_at);
        self.model.wanted.as_ref().map(|w| w.retry_at).into_iter().chain(resizing).min()
    }

    /// Running containers that have to start again for what they get.
    fn restarting(&self, before: &Pod) -> Vec<usize> {
        let restarts = |c: &ContainerModel| {
            let of = |pod| spec_at(pod, c.role, c.index).map(|container| with_pod_limits(&container, pod));
            let (new, old) = (of(self.model.spec()), of(spec_of(before)));
            c.is_running() && new.zip(old).is_some_and(|(new, old)| needs_restart(&new, &old))
        };
        let all = self.model.containers.iter().enumerate();
        all.filter(|(_, c)| restarts(c)).map(|(at, _)| at).collect()
    }

    fn grant(&mut self, now: Timestamp) {
        let Some(before) = self.model.resizing.as_ref().map(|r| r.before.clone()) else { return };
        let restarting = self.restarting(&before);
        let Some(resizing) = &mut self.model.resizing else { return };
        // One that is just being made may have the old amounts, and one that ends makes room.
        if self.model.containers.iter().any(|c| c.op.is_some()) {
            resizing.retry_at = after(now, 1);
            return;
        }
        let Some(sandbox) = self.model.sandbox.as_ref().filter(|s| s.ready) else {
            // Whatever starts later gets the new ones.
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
        // All of them, since an earlier try may have changed some.
        let containers = running.filter_map(|(_, c)| {
            let own = spec_at(spec, c.role, c.index)?;
            Some((c.current.as_ref()?.id.clone(), config::resources(spec, &own, self.shared.memory_capacity)))
        });
        let containers = containers.collect();
        let wanted = sandbox::pod_resources(spec);
        let wide = wider(&sandbox::pod_resources(spec_of(&before)), &wanted);
        let last = if restarting.is_empty() { wanted } else { wide.clone() };
        (resizing.busy, resizing.again) = (true, false);
        let (shared, sandbox) = (self.shared.clone(), sandbox.id.clone());
        self.ops.push(Box::pin(actions::resize(shared, sandbox, [wide, last], containers)));
    }

    pub(super) fn resized(&mut self, result: Result<(), String>, now: Timestamp) {
        let Some(resizing) = &mut self.model.resizing else { return };
        resizing.busy = false;
        if let Err(why) = result {
            (resizing.error, resizing.retry_at) =
                (Some(why.into()), now.saturating_add(RETRY).unwrap_or(now));
            return;
        }
        (resizing.error, resizing.retry_at) = (None, now);
        if resizing.again {
            return;
        }
        let before = std::mem::replace(&mut resizing.before, self.model.pod.clone());
        let restarting = self.restarting(&before);
        for at in &restarting {
            self.kill(*at, after(now, self.model.grace()), Why::Resized);
        }
        // The pod as a whole shrinks when they have.
        if restarting.is_empty() {
            self.model.resizing = None;
            let (pod, uid) = (&self.model.pod, &self.model.uid);
            self.shared.event(pod, uid, None, Severity::Normal, "ResizeCompleted", "Pod resize completed");
        }
    }
}
