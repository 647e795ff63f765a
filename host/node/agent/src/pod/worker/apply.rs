//! Starts the actions from [`decide`](super::super::decide::decide): marks each in the model and adds its future to the
//! worker's operations.

use super::{Worker, after};
use crate::events::Severity;
use crate::pod::actions::Outcome;
use crate::pod::actions::containers::KillInputs;
use crate::pod::actions::start::{StartInputs, TargetContainer};
use crate::pod::decide::{Action, KillReason};
use crate::pod::model::{Claims, Image, Op, Removal, SandboxOp, State, StopKind, Volumes};
use crate::pods::delete_pod;
use jiff::Timestamp;

impl Worker {
    /// Starts an action and marks it in the model. Returns whether it did anything.
    pub(super) fn apply(&mut self, action: &Action, now: Timestamp) -> bool {
        let (deps, pod, uid) = (self.deps.clone(), self.model.pod.clone(), self.model.uid.clone());
        match action {
            // A refresh in progress would write the same files, or recreate the removed volumes.
            Action::MountVolumes | Action::UnmountVolumes if self.refreshing => return false,
            Action::MountVolumes => {
                self.model.volumes = Volumes::Busy;
                let facts = deps.facts.for_pod(Vec::new());
                let previous = self.mounted.clone();
                self.measure("Mount volumes", None, async move {
                    Outcome::Volumes(deps.volumes.mount(&pod, &uid, &facts, &previous).await)
                });
            }
            Action::PrepareClaims => {
                self.model.claims = Claims::Busy;
                self.ops.push(Box::pin(async move {
                    Outcome::ClaimsPrepared(deps.dra.prepare(&pod, &uid).await)
                }));
            }
            Action::UnprepareClaims => {
                self.model.claims = Claims::Busy;
                self.ops
                    .push(Box::pin(async move { Outcome::ClaimsUnprepared(deps.dra.unprepare(&uid).await) }));
            }
            Action::CreateSandbox { attempt } => {
                self.model.sandbox_op = Some(SandboxOp::Creating);
                let attempt = *attempt;
                self.measure("Create sandbox", None, async move {
                    Outcome::Sandbox { attempt, result: deps.sandboxes.create(&pod, &uid, attempt).await }
                });
            }
            Action::EnsureImage { at } => return self.ensure_image(*at, now),
            Action::Start { .. } if self.resize_precedes_starts() => return false,
            Action::Start { at, attempt } => return self.start(*at, *attempt, now),
            Action::Kill { at, deadline, why } => {
                if matches!(why, KillReason::SpecChanged) {
                    self.throttle.replacing(now);
                }
                return self.kill(*at, *deadline, *why);
            }
            Action::StopSandbox => {
                let Some(sandbox) = &self.model.sandbox else { return false };
                let id = sandbox.id.clone();
                if self.model.stop.is_none() {
                    let message = "Pod sandbox changed, it will be killed and re-created.";
                    deps.recorder.pod_event(&pod, &uid, None, Severity::Normal, "SandboxChanged", message);
                }
                self.model.sandbox_op = Some(SandboxOp::Stopping);
                self.measure("Stop sandbox", None, async move {
                    Outcome::SandboxStopped(deps.sandboxes.stop(&id).await)
                });
            }
            Action::RemoveSandbox { id } => {
                for (dead, busy) in &mut self.model.dead_sandboxes {
                    *busy |= dead == id;
                }
                let id = id.clone();
                self.ops.push(Box::pin(async move {
                    let result = deps.sandboxes.remove(&id).await;
                    Outcome::SandboxRemoved { id, result }
                }));
            }
            Action::RemoveContainer { at, id } => {
                let Some(c) = self.model.containers.get_mut(*at) else { return false };
                for (dead, busy) in &mut c.dead {
                    *busy |= dead == id;
                }
                let (at, id) = (*at, id.clone());
                self.measure("Remove container", Some(at), async move {
                    let result = deps.containers.remove(&uid, &id).await;
                    Outcome::Removed { at, id, result }
                });
            }
            Action::UnmountVolumes => {
                self.model.volumes = Volumes::Leaving;
                self.ops.push(Box::pin(
                    async move { Outcome::Unmounted(deps.volumes.unmount(&pod, &uid).await) },
                ));
            }
            Action::Finish => self.stop(StopKind::Finished, after(now, self.model.grace())),
            Action::FailDeadline => {
                let message = "Pod was active on the node longer than the specified deadline";
                self.model.failure = Some(("DeadlineExceeded".into(), message.into()));
                deps.recorder.pod_event(&pod, &uid, None, Severity::Normal, "DeadlineExceeded", message);
                self.stop(StopKind::Failed, after(now, self.model.grace()));
            }
            Action::Forget => return self.forget(now),
        }
        true
    }

    fn ensure_image(&mut self, at: usize, now: Timestamp) -> bool {
        let Some(spec) = self.model.container_spec(at).cloned() else { return false };
        let (deps, pod, uid) = (self.deps.clone(), self.model.pod.clone(), self.model.uid.clone());
        let Some(c) = self.model.containers.get_mut(at) else { return false };
        let about = Some((c.role, spec.name.as_str()));
        if let Some((failed_at, why)) = &c.pull_failure
            && let Some(until) = c.pull_backoff.until(*failed_at, now)
        {
            let image = spec.image.as_deref().unwrap_or_default();
            let short = format!("Back-off pulling image {image:?}");
            let message = format!("{short}: {why}").into();
            c.image = Image::Failed { reason: "ImagePullBackOff", message, retry_at: Some(until) };
            deps.recorder.pod_event(&pod, &uid, about, Severity::Normal, "BackOff", short);
            deps.recorder.pod_event(
                &pod,
                &uid,
                about,
                Severity::Warning,
                "Failed",
                "Error: ImagePullBackOff",
            );
            return true;
        }
        let last = match &c.image {
            Image::Failed { reason, message, .. } => Some((*reason, message.clone())),
            _ => None,
        };
        c.image = Image::Busy(last);
        let role = c.role;
        self.measure("Get image", Some(at), async move {
            let result = deps.images.ensure(&pod, &uid, role, &spec).await;
            Outcome::Image { at, name: spec.image.clone(), result }
        });
        true
    }

    fn start(&mut self, at: usize, attempt: u32, now: Timestamp) -> bool {
        let (Some(sandbox), is_static) = (self.model.sandbox.clone(), self.handle.is_static) else {
            return false;
        };
        let target = self.model.target_of(at).map(|(name, id)| TargetContainer { name: name.into(), id });
        let epoch = self.model.epoch;
        let Some(c) = self.model.containers.get_mut(at) else { return false };
        let Image::Present(image_ref) = &c.image else { return false };
        let inputs = StartInputs {
            role: c.role,
            index: c.index,
            attempt,
            epoch,
            image_ref: image_ref.clone(),
            sandbox_id: sandbox.id,
            ips: sandbox.ips,
            mounted: self.mounted.clone(),
            is_static,
            permits: self.start_permits.clone(),
            target,
        };
        if let Some(exited) = c.current.as_ref().filter(|i| i.state == State::Exited && i.epoch == epoch)
            && let Some(finished) = exited.finished_at
        {
            c.backoff.next(finished, now);
        }
        (c.op, c.starting_epoch) = (Some(Op::Starting), epoch);
        let (deps, pod, uid) = (self.deps.clone(), self.model.pod.clone(), self.model.uid.clone());
        self.measure("Start container", Some(at), async move {
            Outcome::Started { at, result: deps.starter.start(&pod, &uid, inputs).await }
        });
        true
    }

    pub(super) fn kill(&mut self, at: usize, deadline: Timestamp, why: KillReason) -> bool {
        let ip = self.ip();
        let name = self.model.container_spec(at).map(|s| s.name.clone()).unwrap_or_default();
        let (deps, pod, uid) = (self.deps.clone(), self.model.pod.clone(), self.model.uid.clone());
        let Some(c) = self.model.containers.get_mut(at) else { return false };
        let Some(instance) = &c.current else { return false };
        let first = c.op.is_none();
        if first {
            let message = match why {
                KillReason::Liveness => format!("Container {name} failed liveness probe, will be restarted"),
                KillReason::Startup => format!("Container {name} failed startup probe, will be restarted"),
                KillReason::Resized => format!("Container {name} resize requires restart"),
                KillReason::SpecChanged => format!("Container {name} definition changed, will be restarted"),
                KillReason::RestartAll => format!("Stopping container {name} to restart all containers"),
                KillReason::Unknown => {
                    format!("Container {name} is in unknown state, try killing it before restart")
                }
                KillReason::PodEnds | KillReason::SandboxChanged => format!("Stopping container {name}"),
            };
            deps.recorder.pod_event(&pod, &uid, Some((c.role, &name)), Severity::Normal, "Killing", message);
        }
        let inputs =
            KillInputs { role: c.role, index: c.index, id: instance.id.clone(), deadline, ip, hook: first };
        c.op = Some(Op::Killing { deadline });
        if why == KillReason::SpecChanged {
            c.outdated = Some(inputs.id.clone());
        }
        let freeze = self.handle.freeze.clone();
        self.measure("Stop container", Some(at), async move {
            // A frozen container can run no hook and handle no signal.
            drop(freeze.read().await);
            let result = deps.containers.kill(&pod, &uid, &inputs).await;
            Outcome::Killed { at, id: inputs.id, result }
        });
        true
    }

    fn forget(&mut self, now: Timestamp) -> bool {
        // Write the final status before deleting the object, so that watchers learn how the pod ended. A status that
        // the API server rejects does not block the deletion.
        let kind = self.model.stop.map(|s| s.kind);
        if self.status_sent.is_some() || (kind == Some(StopKind::Deleted) && self.has_unsent_status(now)) {
            return false;
        }
        let api_uid = match (&self.api, kind) {
            (Some(api), Some(StopKind::Deleted)) if !self.handle.is_static => Some(api.uid.clone()),
            _ => None,
        };
        self.model.removal = Removal::Busy;
        let (deps, model) = (self.deps.clone(), self.model.clone());
        self.ops.push(Box::pin(async move {
            if let Some(uid) = api_uid
                && let Err(error) =
                    delete_pod(deps.client.as_ref(), model.namespace(), model.name(), &uid).await
            {
                return Outcome::Forgotten(Err(error));
            }
            deps.containers.remove_pod(&model).await;
            Outcome::Forgotten(Ok(()))
        }));
        true
    }
}
