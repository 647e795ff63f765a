//! Applies the outcomes of finished operations to the model.

use super::*;
use crate::pod::lifecycle::HookError;
use crate::volumes::Setup;
use orlop_types::prelude::*;

/// The time for a hook to start, which it cannot do in a frozen container. After that, it is frozen with the container.
const HOOK_START_TIME: std::time::Duration = std::time::Duration::from_secs(5);

/// Runs a hook, and drops `guard` when it has had time to start.
async fn hold_at_first<T>(guard: impl Send, hook: impl Future<Output = T>) -> T {
    let mut hook = std::pin::pin!(hook);
    if let Ok(result) = tokio::time::timeout(HOOK_START_TIME, &mut hook).await {
        return result;
    }

    drop(guard);
    hook.await
}

impl Worker {
    pub(super) fn take_outcome(&mut self, outcome: Outcome, now: Timestamp) {
        match outcome {
            Outcome::Volumes(result) => self.volumes_done(result, now),
            Outcome::ClaimsPrepared(result) => self.claims_prepared(result, now),
            Outcome::ClaimsUnprepared(result) => self.claims_unprepared(result, now),
            Outcome::Refreshed(setup) => {
                self.refreshing = false;
                self.take_volumes(setup, now);
            }
            Outcome::Unmounted(result) => {
                self.model.volumes = match result {
                    Ok(()) => {
                        self.mounted = Arc::default();
                        Volumes::Gone
                    }
                    Err(error) => {
                        tracing::warn!(namespace = self.model.namespace(), name = self.model.name(), %error, "cannot remove a pod's volumes");
                        Volumes::Stuck { retry_at: now.saturating_add(RETRY_DELAY).unwrap_or(now) }
                    }
                };
            }
            Outcome::Sandbox { attempt, result } => self.sandbox_done(attempt, result, now),
            Outcome::SandboxStopped(result) => {
                self.model.sandbox_op = None;
                self.model.sandbox_retry_at = None;
                match (result, &mut self.model.sandbox) {
                    (Ok(()), Some(sandbox)) => {
                        sandbox.ready = false;
                        sandbox.stopped = true;
                    }
                    (Err(e), _) => {
                        self.model.sandbox_retry_at = Some(now.saturating_add(RETRY_DELAY).unwrap_or(now));
                        self.warn(
                            "FailedKillPod",
                            &format!("error killing pod: failed to stop sandbox: {}", ErrorChain(&e)),
                        );
                    }
                    (Ok(()), None) => {}
                }
            }
            Outcome::SandboxRemoved { id, result } => match result {
                Ok(()) => self.model.dead_sandboxes.retain(|(dead, _)| *dead != id),
                Err(_) => {
                    for (dead, busy) in &mut self.model.dead_sandboxes {
                        *busy &= *dead != id;
                    }
                }
            },
            Outcome::SandboxSeen { id, result } => {
                let ready = match result {
                    Ok(status) => sandboxes::is_ready(&status),
                    Err(e) if e.is_not_found() => false,
                    Err(_) => return,
                };
                if let Some(sandbox) = self.model.sandbox.as_mut().filter(|s| s.id == id)
                    && !ready
                {
                    sandbox.ready = false;
                }
            }
            Outcome::Image { at, name, result } => {
                // The container's image may have been replaced during the pull.
                if self.model.container_spec(at).is_some_and(|spec| spec.image == name) {
                    self.image_done(at, result, now);
                }
            }
            Outcome::Started { at, result } => self.started(at, result, now),
            Outcome::Hook { at, id, result } => self.hook_done(at, &id, result, now),
            Outcome::Killed { at, id, result } => {
                let gone = matches!(result, Ok(None));
                match result {
                    Ok(Some(instance)) => self.observe(at, instance, now),
                    Ok(None) => {}
                    Err(e) => {
                        let error = ErrorChain(&e);
                        tracing::warn!(
                            namespace = self.model.namespace(),
                            name = self.model.name(),
                            %error,
                            "a container could not be stopped"
                        );
                    }
                }
                if let Some(c) = self.model.containers.get_mut(at) {
                    if gone {
                        c.forget(&id);
                    }
                    let exited = c.current.as_ref().is_none_or(|i| i.id != id || i.state == State::Exited);
                    if exited || matches!(c.op, Some(Op::Killing { .. })) {
                        c.op = None;
                    }
                }
            }
            Outcome::Seen { id, result } => match result {
                Ok((name, instance)) => {
                    if let Some(at) = self.model.position(&name) {
                        self.observe(at, instance, now);
                    }
                }
                Err(e) if e.is_not_found() => {
                    if let Some(at) = self.model.position_of_id(&id)
                        && let Some(c) = self.model.containers.get_mut(at)
// Keep the exit status of a finished pod's containers.
&& (self.model.stop.is_none() || c.is_live())
                    {
                        c.forget(&id);
                    }
                }
                Err(e) => {
                    let error = ErrorChain(&e);
                    tracing::warn!(
                        namespace = self.model.namespace(),
                        name = self.model.name(),
                        %error,
                        "a container's status could not be read"
                    );
                }
            },
            Outcome::Removed { at, id, result } => {
                if let Some(c) = self.model.containers.get_mut(at) {
                    match result {
                        Ok(()) => c.forget(&id),
                        Err(_) => c.dead.iter_mut().for_each(|(dead, busy)| *busy &= *dead != id),
                    }
                }
            }
            Outcome::Probed { at, kind, id, probe_result } => self.probed(at, kind, &id, &probe_result, now),
            Outcome::StatusSent { patch, result } => self.status_sent(&patch, result, now),
            Outcome::Resized(result) => self.resized(result, now),
            Outcome::Forgotten(result) => match result {
                Ok(()) => self.model.removal = Removal::Done,
                Err(error) => {
                    tracing::warn!(
                        namespace = self.model.namespace(),
                        name = self.model.name(),
                        error = %ErrorChain(&error),
                        "a pod could not be deleted from the API"
                    );
                    self.model.removal = Removal::Open;
                    self.model.sandbox_retry_at = Some(now.saturating_add(RETRY_DELAY).unwrap_or(now));
                }
            },
        }
    }

    pub(super) fn warn(&self, reason: &'static str, message: &str) {
        self.deps.recorder.pod_event(
            &self.model.pod,
            &self.model.uid,
            None,
            Severity::Warning,
            reason,
            message,
        );
    }

    fn take_volumes(&mut self, setup: Setup, now: Timestamp) {
        self.mounted = Arc::new(setup.mounted);
        self.plan_refresh(now);

        for error in &setup.errors {
            self.refresh_at = self.refresh_at.min(after(now, 30));
            self.warn("FailedMount", &ErrorChain(error).to_string());
        }
    }

    fn volumes_done(&mut self, setup: Setup, now: Timestamp) {
        self.take_volumes(setup, now);
        if self.mounted.is_complete(&self.model.pod) {
            self.model.volumes = Volumes::Ready;
            return;
        }

        // As upstream: half a second, doubling up to two minutes. A change of a missing object ends the wait at once.
        self.volume_tries = self.volume_tries.saturating_add(1);
        let wait = backoff::signed_delay(
            SignedDuration::from_millis(500),
            SignedDuration::from_secs(122),
            self.volume_tries,
        );
        self.model.volumes = Volumes::Failed { retry_at: now.saturating_add(wait).unwrap_or(now) };
    }

    fn sandbox_done(
        &mut self,
        attempt: u32,
        result: Result<orlop_container::cri::PodSandboxStatus, sandboxes::SandboxError>,
        now: Timestamp,
    ) {
        self.model.sandbox_op = None;
        match result {
            Ok(status) => {
                self.model.sandbox_retry_at = None;
                let fresh = Sandbox {
                    ready: sandboxes::is_ready(&status),
                    stopped: false,
                    attempt,
                    ips: status.ips,
                    id: status.id.into(),
                };
                if let Some(old) = self.model.sandbox.replace(fresh) {
                    self.model.dead_sandboxes.push((old.id, false));
                }
            }
            Err(e) => {
                let message = format!("Failed to create pod sandbox: {}", ErrorChain(&e));
                self.warn("FailedCreatePodSandBox", &message);
                self.model.sandbox_retry_at = Some(now.saturating_add(RETRY_DELAY).unwrap_or(now));
            }
        }
    }

    fn image_done(
        &mut self,
        at: usize,
        result: Result<Box<str>, crate::images::ImageFailure>,
        now: Timestamp,
    ) {
        let Some(c) = self.model.containers.get_mut(at) else { return };
        if !matches!(c.image, Image::Busy(_)) {
            return;
        }
        c.image = match result {
            Ok(reference) => {
                c.pull_failure = None;
                Image::Present(reference)
            }
            Err(f) if f.retry && f.reason != "ErrImageNeverPull" => {
                c.pull_backoff.next(now, now);
                c.pull_failure = Some((now, format!("{}: {}", f.reason, f.message).into()));
                let soon = now.saturating_add(SignedDuration::from_secs(1)).unwrap_or(now);
                Image::Failed { reason: f.reason, message: f.message.into(), retry_at: Some(soon) }
            }
            Err(f) => Image::Failed {
                reason: f.reason,
                message: f.message.into(),
                retry_at: f.retry.then(|| now.saturating_add(RETRY_DELAY).unwrap_or(now)),
            },
        };
    }

    fn started(&mut self, at: usize, result: Result<Instance, StartError>, now: Timestamp) {
        let Some(c) = self.model.containers.get_mut(at) else { return };
        if c.op == Some(Op::Starting) {
            c.op = None;
        }
        match result {
            Ok(instance) => {
                c.start_failure = None;
                let hook =
                    (!instance.hook_done && instance.state == State::Running).then(|| instance.id.clone());
                let (role, index) = (c.role, c.index);
                self.observe(at, instance, now);
                if let Some(id) = hook {
                    let (deps, pod, ip) = (self.deps.clone(), self.model.pod.clone(), self.ip());
                    let freeze = self.handle.freeze.clone();
                    self.ops.push(Box::pin(async move {
                        let thawed = freeze.read_owned().await;
                        let hook = deps.containers.post_start(&pod, role, index, &id, ip);
                        let result = hold_at_first(thawed, hook).await;
                        Outcome::Hook { at, id, result }
                    }));
                }
            }
            Err(e) => {
                let about_role = c.role;
                let repeated = c.start_failure.as_ref().is_some_and(|f| f.message.as_ref() == e.message);
                let tries = c.start_failure.as_ref().map_or(0, |f| f.tries) + 1;
                let message = e.message.as_str().into();
                let retry_at = match (e.reason, &e.instance) {
                    // A container that was created but did not start counts as a crash and gets the crash back-off.
                    // Until then, the status shows the error.
                    (_, Some(_)) => after(now, 1),
                    // The missing object may appear soon.
                    ("CreateContainerConfigError", None) => now.saturating_add(RETRY_DELAY).unwrap_or(now),
                    (_, None) => now.saturating_add(backoff::repeated(tries)).unwrap_or(now),
                };
                c.start_failure = Some(StartFailure { reason: e.reason, message, retry_at, tries });
                let name = self.model.container_spec(at).map(|s| s.name.clone()).unwrap_or_default();
                if !repeated || e.reason != "CreateContainerConfigError" {
                    self.deps.recorder.pod_event(
                        &self.model.pod,
                        &self.model.uid,
                        Some((about_role, &name)),
                        Severity::Warning,
                        "Failed",
                        format!("Error: {}", e.message),
                    );
                }
                if let Some(instance) = e.instance {
                    self.observe(at, instance, now);
                }
            }
        }
    }

    fn hook_done(&mut self, at: usize, id: &str, result: Result<(), HookError>, now: Timestamp) {
        let name = self.model.container_spec(at).map(|s| s.name.clone()).unwrap_or_default();
        let Some(c) = self.model.containers.get_mut(at) else { return };
        let Some(current) = c.current.as_mut().filter(|i| i.id.as_ref() == id) else { return };
        current.hook_done = true;
        if let Err(why) = result {
            tracing::debug!(
                namespace = self.model.pod.metadata.namespace,
                name = self.model.pod.metadata.name,
                error = %ErrorChain(&why),
                "postStart hook failed"
            );
            let about = Some((c.role, name.as_str()));
            let (pod, uid) = (&self.model.pod, &self.model.uid);
            self.deps.recorder.pod_event(
                pod,
                uid,
                about,
                Severity::Warning,
                "FailedPostStartHook",
                "PostStartHook failed",
            );
            if c.op.is_none() && c.is_live() {
                let deadline = after(now, self.model.grace());
                self.kill(at, deadline, KillReason::PodEnds);
            }
        }
    }

    /// Records the state of a container, and emits an event if it enters restart back-off.
    fn observe(&mut self, at: usize, instance: Instance, now: Timestamp) {
        let Some(spec) = self.model.container_spec(at).cloned() else { return };
        let Some(c) = self.model.containers.get_mut(at) else { return };
        metrics::count_termination(c, &instance);
        c.observe(instance, &spec);
        let waits = super::super::decide::backoff_until(c, now).is_some();
        self.model.advance_epoch();
        let stopping = self.model.stop.is_some();
        if waits && !stopping {
            let Some(c) = self.model.containers.get(at) else { return };
            if super::super::decide::restarts(&self.model, &spec, c) && !self.model.is_superseded(c) {
                let pod_name =
                    format!("{}_{}({})", self.model.name(), self.model.namespace(), self.model.uid);
                let message = format!("Back-off restarting failed container {} in pod {pod_name}", spec.name);
                let about = Some((c.role, spec.name.as_str()));
                let (pod, uid) = (&self.model.pod, &self.model.uid);
                self.deps.recorder.pod_event(pod, uid, about, Severity::Warning, "BackOff", message);
                tracing::debug!(
                    namespace = self.model.namespace(),
                    name = self.model.name(),
                    message = crash_loop_message(&self.model, c, &spec.name),
                    phase = phase(&self.model).as_str(),
                    "container is in restart back-off"
                );
            }
        }
    }

    fn probed(&mut self, at: usize, kind: ProbeKind, id: &str, probe_result: &ProbeResult, now: Timestamp) {
        let Some(spec) = self.model.container_spec(at).cloned() else { return };
        let Some(state) =
            self.probes.iter_mut().find(|p| p.at == at && p.kind == kind && p.container_id.as_ref() == id)
        else {
            return;
        };
        let Some(probe) = kind.of(&spec) else { return };
        let Some(c) = self.model.containers.get_mut(at) else { return };
        let verdict = state.record(probe, probe_result, c.health.ready, now);
        match (verdict.result, kind) {
            (Some(true), ProbeKind::Startup) => c.health.started = true,
            (Some(ok), ProbeKind::Readiness) => c.health.ready = ok,
            (Some(false), _) => c.health.failed = state.failed(),
            _ => {}
        }
        if let Some((reason, message)) = verdict.event {
            let about = Some((c.role, spec.name.as_str()));
            let (pod, uid) = (&self.model.pod, &self.model.uid);
            self.deps.recorder.pod_event(pod, uid, about, Severity::Warning, reason, message);
        }
    }

    fn status_sent(
        &mut self,
        patch: &serde_json::Value,
        result: Result<Arc<orlop_apimachinery::Object>, orlop_client::ApiError>,
        now: Timestamp,
    ) {
        let Some(sent) = self.status_sent.take() else { return };
        let (left, permanent, why) = match result {
            Ok(object) => match Pod::decode(&object) {
                Ok(pod) => {
                    let status = pod.status.unwrap_or_default();
                    let left = status_patch(object.uid(), &status, &sent);
                    let resource_version = object.meta().resource_version;
                    if let Some(api) = &mut self.api
                        && api.resource_version < resource_version
                    {
                        api.resource_version = resource_version;
                        api.status = status;
                    }
                    match left {
                        None => return self.throttle.on_accepted(),
                        Some(left) => (left, true, "the API server stored a different status".to_owned()),
                    }
                }
                Err(error) => {
                    (patch.clone(), true, format!("cannot decode the response: {}", ErrorChain(&error)))
                }
            },
            // If the object is gone or was replaced, the pod's source will report that.
            Err(e) if e.is_not_found() || e.is_conflict() => {
                self.throttle.on_rejected(patch, false, now);
                return;
            }
            Err(e) => (patch.clone(), !e.is_transient(), ErrorChain(&e).to_string()),
        };
        let (namespace, name) = (self.model.namespace(), self.model.name());
        if self.throttle.on_rejected(&left, permanent, now) {
            tracing::warn!(
                namespace,
                name,
                error = why,
                "the API server rejects a pod's status, backing off"
            );
        } else {
            tracing::debug!(namespace, name, error = why, "a pod status could not be written");
        }
    }
}
