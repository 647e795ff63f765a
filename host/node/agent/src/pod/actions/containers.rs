//! Operations on existing containers: inspect, run hooks, resize, stop and remove.

use crate::config::NodeConfig;
use crate::container::config::message_file;
use crate::container::sandbox;
use crate::events::{Recorder, Severity};
use crate::logs;
use crate::logs::layout::ContainerLink;
use crate::pod::lifecycle::{self, HookError};
use crate::pod::model::{Instance, PodModel, Role, State, spec_at, spec_of};
use crate::pod::restart_all;
use jiff::Timestamp;
use orlop_apimachinery::ErrorChain;
use orlop_container::cri::{ContainerState, ContainerStatus, LinuxContainerResources};
use orlop_container::{Runtime, RuntimeError};
use orlop_types::core::v1::Pod;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The minimum time between SIGTERM and SIGKILL, as in the kubelet.
const MIN_GRACE: Duration = Duration::from_secs(2);
/// The same for a container whose deadline had passed before it was asked to stop.
const FORCED_GRACE: Duration = Duration::from_secs(1);
/// How long a failed operation waits before it returns, so that a failing runtime is not called in a tight loop.
const FAILURE_DELAY: Duration = Duration::from_secs(1);
/// The maximum length of a termination message, in bytes.
const MESSAGE_LIMIT: usize = 4096;

/// Why a resize failed. The worker reports it in `PodResizeInProgress` and retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResizeError {
    #[error("attempting to set container memory limit ({limit}) below current usage ({used})")]
    BelowUsage { limit: u64, used: u64 },
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

/// The parts of the model that stopping a container needs.
pub(crate) struct KillInputs {
    pub(crate) role: Role,
    pub(crate) index: usize,
    pub(crate) id: Box<str>,
    pub(crate) deadline: Timestamp,
    pub(crate) ip: Option<IpAddr>,
    /// Whether the preStop hook is still to run.
    pub(crate) hook: bool,
}

impl KillInputs {
    fn left(&self) -> Duration {
        Duration::try_from(self.deadline.duration_since(Timestamp::now())).unwrap_or(Duration::ZERO)
    }

    /// Runs the container's `preStop` hook, if it is due, until it ends or the deadline passes.
    pub(crate) async fn pre_stop(&self, runtime: &dyn Runtime, pod: &Pod) -> Result<(), HookError> {
        let limit = self.left();
        let spec = spec_at(spec_of(pod), self.role, self.index).filter(|_| self.hook && !limit.is_zero());
        let Some(spec) = spec else { return Ok(()) };
        let Some(hook) = spec.lifecycle.as_ref().and_then(|l| l.pre_stop.as_ref()) else { return Ok(()) };

        let run = lifecycle::run(runtime, hook, &spec, &self.id, self.ip, Some(limit));
        tokio::time::timeout(limit, run).await.unwrap_or(Ok(()))
    }

    /// The time between the stop signal and SIGKILL.
    pub(crate) fn grace(&self) -> Duration {
        self.left().max(MIN_GRACE)
    }
}

/// Operates on containers that already exist.
pub(crate) struct Containers {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) recorder: Recorder,
}

impl Containers {
    /// Converts the runtime's status to an [`Instance`], reading the termination message if the container has exited.
    pub(crate) async fn instance_of(&self, uid: &str, status: ContainerStatus) -> Instance {
        let state = match status.state {
            ContainerState::Created => State::Created,
            ContainerState::Running => State::Running,
            ContainerState::Exited => State::Exited,
            ContainerState::Unknown => State::Unknown,
        };
        let mut message = status.message.clone();
        if state == State::Exited {
            let termination_message = self.termination_message(uid, &status).await;
            if !termination_message.is_empty() {
                message = termination_message;
            }
        }
        let user_image = &status.image.user_specified_image;
        let hash = status.annotations.get(crate::container::config::HASH);
        Instance {
            id: status.id.into(),
            sandbox_id: status.pod_sandbox_id.into(),
            attempt: status.metadata.attempt,
            state,
            started_at: timestamp(status.started_at),
            finished_at: timestamp(status.finished_at).or((state == State::Exited).then(Timestamp::now)),
            exit_code: status.exit_code,
            reason: status.reason.into(),
            message: message.into(),
            image: if user_image.is_empty() { status.image.image.into() } else { user_image.as_str().into() },
            image_ref: status.image_ref.into(),
            spec_hash: hash.and_then(|h| u64::from_str_radix(h, 16).ok()).unwrap_or(0),
            epoch: status.annotations.get(restart_all::EPOCH).and_then(|e| e.parse().ok()).unwrap_or(0),
            user: status.user,
            hook_done: false,
        }
    }

    /// The symlink by which log shippers find a container's log.
    pub(crate) fn log_link(&self, uid: &str, status: &ContainerStatus) -> Option<ContainerLink> {
        let (namespace, name) =
            (status.labels.get(sandbox::POD_NAMESPACE)?, status.labels.get(sandbox::POD_NAME)?);
        let entry = self.config.pod_log_dir(namespace, name, uid);
        ContainerLink::new(&entry, &status.metadata.name, status.metadata.attempt, &status.id)
    }

    async fn termination_message(&self, uid: &str, status: &ContainerStatus) -> String {
        let name = &status.metadata.name;
        let file = message_file(&self.config, uid, name, status.metadata.attempt);
        let policy = status.annotations.get(crate::container::config::MESSAGE_POLICY);
        let fallback = policy.is_some_and(|p| p == "FallbackToLogsOnError") && status.exit_code != 0;
        let log = status.log_path.clone();
        let read = tokio::task::spawn_blocking(move || {
            let text = logs::tail_of_file(&file, MESSAGE_LIMIT).unwrap_or_default();
            if text.is_empty() && fallback {
                logs::tail_of_log(&log, 80, 2048).unwrap_or_default()
            } else {
                text
            }
        });
        read.await.unwrap_or_default()
    }

    /// Runs the `postStart` hook, if the container has one.
    pub(crate) async fn post_start(
        &self,
        pod: &Pod,
        role: Role,
        index: usize,
        id: &str,
        ip: Option<IpAddr>,
    ) -> Result<(), HookError> {
        match spec_at(spec_of(pod), role, index) {
            Some(spec) => match spec.lifecycle.as_ref().and_then(|l| l.post_start.as_ref()) {
                Some(hook) => lifecycle::run(self.runtime.as_ref(), hook, &spec, id, ip, None).await,
                None => Ok(()),
            },
            None => Ok(()),
        }
    }

    /// Runs the `preStop` hook and stops the container. Returns its final state, or `None` if it no longer exists.
    pub(crate) async fn kill(
        &self,
        pod: &Pod,
        uid: &str,
        inputs: &KillInputs,
    ) -> Result<Option<Instance>, RuntimeError> {
        let is_forced = inputs.left().is_zero();
        if let Err(why) = inputs.pre_stop(self.runtime.as_ref(), pod).await {
            let spec = spec_at(spec_of(pod), inputs.role, inputs.index);
            let about = spec.as_ref().map(|spec| (inputs.role, spec.name.as_str()));
            tracing::debug!(
                namespace = pod.metadata.namespace,
                name = pod.metadata.name,
                error = %ErrorChain(&why),
                "preStop hook failed"
            );
            self.recorder.pod_event(
                pod,
                uid,
                about,
                Severity::Warning,
                "FailedPreStopHook",
                "PreStopHook failed",
            );
        }

        let grace = if is_forced { FORCED_GRACE } else { inputs.grace() };
        let result = async {
            self.runtime.stop_container(&inputs.id, grace).await?;
            match self.runtime.container_status(&inputs.id).await {
                Ok(status) => Ok(Some(self.instance_of(uid, status).await)),
                Err(e) if e.is_not_found() => Ok(None),
                Err(e) => Err(e),
            }
        }
        .await;
        if result.is_err() {
            tokio::time::sleep(FAILURE_DELAY).await;
        }
        result
    }

    /// Changes the limits of a pod and its containers. The pod's cgroup is updated both before and after the
    /// containers.
    pub(crate) async fn resize(
        &self,
        sandbox: Box<str>,
        [before, after]: [LinuxContainerResources; 2],
        containers: Vec<(Box<str>, LinuxContainerResources)>,
    ) -> Result<(), ResizeError> {
        let runtime = &self.runtime;
        for (id, resources) in &containers {
            // The kernel would kill processes to get below the limit.
            let limit = u64::try_from(resources.memory_limit_in_bytes).unwrap_or(0);
            let used = runtime.container_stats(id).await.map_or(0, |stats| stats.memory.working_set_bytes);
            if limit > 0 && used > limit {
                return Err(ResizeError::BelowUsage { limit, used });
            }
        }
        runtime.update_pod_sandbox_resources(&sandbox, before).await?;
        for (id, resources) in containers {
            match runtime.update_container_resources(&id, resources).await {
                // The container has exited. Its next instance gets the new resources.
                Err(RuntimeError::FailedPrecondition(_) | RuntimeError::NotFound { .. }) | Ok(()) => {}
                Err(e) => return Err(e.into()),
            }
        }
        Ok(runtime.update_pod_sandbox_resources(&sandbox, after).await?)
    }

    /// Returns a container's name and current state.
    pub(crate) async fn inspect(&self, uid: &str, id: &str) -> Result<(String, Instance), RuntimeError> {
        let status = self.runtime.container_status(id).await?;
        Ok((status.metadata.name.clone(), self.instance_of(uid, status).await))
    }

    /// Removes a container with its logs and termination message.
    pub(crate) async fn remove(&self, uid: &str, id: &str) -> Result<(), RuntimeError> {
        let status = self.runtime.container_status(id).await.ok();
        let result = self.runtime.remove_container(id).await;
        if let (Ok(()), Some(status)) = (&result, status) {
            if let Some(link) = self.log_link(uid, &status) {
                link.remove();
            }
            let log = status.log_path;
            let message = message_file(&self.config, uid, &status.metadata.name, status.metadata.attempt);
            let gone = tokio::task::spawn_blocking(move || {
                for path in [log, message].iter().filter(|path| !path.as_os_str().is_empty()) {
                    if let Err(error) = logs::files::remove(path) {
                        tracing::debug!(%error, path = %path.display(), "cannot remove a file of a removed container");
                    }
                }
            });
            // The task fails only if it panics, and a panic is logged.
            let _ = gone.await;
        }
        if result.is_err() {
            tokio::time::sleep(FAILURE_DELAY).await;
        }
        result
    }

    /// Removes all containers, sandboxes and logs of a pod. Failures are only logged.
    pub(crate) async fn remove_pod(&self, m: &PodModel) {
        let runtime = &self.runtime;
        for c in &m.containers {
            let ids = c.current.iter().chain(&c.previous).map(|i| i.id.clone());
            for id in ids.chain(c.dead.iter().map(|(id, _)| id.clone())) {
                if let Err(e) = runtime.remove_container(&id).await {
                    tracing::warn!(
                        namespace = m.namespace(),
                        name = m.name(),
                        error = %ErrorChain(&e),
                        "cannot remove a container"
                    );
                }
            }
        }
        let sandboxes = m.sandbox.iter().map(|s| &s.id).chain(m.dead_sandboxes.iter().map(|(id, _)| id));
        for id in sandboxes {
            if let Err(e) = runtime.remove_pod_sandbox(id).await {
                tracing::warn!(namespace = m.namespace(), name = m.name(), error = %ErrorChain(&e), "cannot remove a sandbox");
            }
        }
        let logs = self.config.pod_log_dir(m.namespace(), m.name(), &m.uid);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || logs::layout::remove(&logs)).await {
            tracing::warn!(namespace = m.namespace(), name = m.name(), %error, "cannot remove a pod's logs");
        }
    }
}

fn timestamp(nanos: i64) -> Option<Timestamp> {
    (nanos > 0).then(|| Timestamp::from_nanosecond(i128::from(nanos)).ok()).flatten()
}
