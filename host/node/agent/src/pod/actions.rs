//! What the worker's actions do: futures that own what they need and end in an [`Outcome`].

mod start;

pub(crate) use start::{StartError, StartInputs, start};

use super::model::{Instance, PodModel, Role, State, spec_at, spec_of};
use super::probe::{Answer, ProbeKind};
use super::{lifecycle, restart_all};
use crate::allocations::Allocations;
use crate::checkpoint::Checkpoint;
use crate::config::NodeConfig;
use crate::container::config::message_file;
use crate::container::fields::PodFacts;
use crate::container::{dns, sandbox};
use crate::events::{Recorder, Severity, Subject};
use crate::images::{self, ImageFailure};
use crate::logs::layout::ContainerLink;
use crate::objects::Objects;
use crate::pods::Registry;
use crate::quantity::Resources;
use crate::usage::Usage;
use crate::volumes::{Mounted, VolumeError, VolumeSet};
use crate::{api, logs, notes};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use orlop_apimachinery::Object;
use orlop_client::{ApiClient, ApiError, Cache};
use orlop_container::cri::{
    ContainerState, ContainerStatus, LinuxContainerResources, PodSandboxState, PodSandboxStatus,
    RuntimeFeatures,
};
use orlop_container::{Runtime, RuntimeError};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Least time between SIGTERM and SIGKILL, as the kubelet has it.
const MIN_GRACE: Duration = Duration::from_secs(2);
/// How long a failed operation on the runtime waits before it is reported, so that a runtime
/// that refuses everything is not asked in a tight loop.
const FAILED_PAUSE: Duration = Duration::from_secs(1);
/// Most of a termination message that is kept.
const MESSAGE_LIMIT: usize = 4096;

/// What all pods of a node share.
pub(crate) struct Shared {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) volumes: VolumeSet,
    pub(crate) objects: Arc<Objects>,
    pub(crate) recorder: Recorder,
    /// All Services, indexed by `namespace`.
    pub(crate) services: Cache,
    pub(crate) checkpoint: Arc<Checkpoint>,
    pub(crate) allocatable: Resources,
    pub(crate) memory_capacity: i64,
    /// Bounds how many sandboxes and containers are made at a time.
    pub(crate) starts: Semaphore,
    pub(crate) usage: Usage,
    pub(crate) devices: Arc<crate::devices::Devices>,
    /// The conditions that say what the node is short of.
    pub(crate) pressures: tokio::sync::watch::Sender<Vec<&'static str>>,
    /// How many there were, by signal.
    pub(crate) evictions: parking_lot::Mutex<std::collections::BTreeMap<&'static str, u64>>,
    pub(crate) allocations: Allocations,
    /// What the runtime can do.
    pub(crate) features: RuntimeFeatures,
    /// What stands before the ids of its containers.
    pub(crate) runtime_name: String,
    /// The pods of this node, for who asks how much room they leave.
    pub(crate) registry: Arc<Registry>,
    /// A pod was added, changed or removed.
    pub(crate) pods_changed: tokio::sync::Notify,
}

/// How an operation ended.
pub(crate) enum Outcome {
    Volumes(Result<Mounted, VolumeError>),
    Refreshed(Result<Mounted, VolumeError>),
    Unmounted(std::io::Result<()>),
    Sandbox { attempt: u32, result: Result<PodSandboxStatus, RuntimeError> },
    SandboxStopped(Result<(), RuntimeError>),
    SandboxRemoved { id: Box<str>, result: Result<(), RuntimeError> },
    SandboxSeen { id: Box<str>, result: Result<PodSandboxStatus, RuntimeError> },
    Image { at: usize, result: Result<Box<str>, ImageFailure> },
    Started { at: usize, result: Result<Instance, StartError> },
    Hook { at: usize, id: Box<str>, result: Result<(), String> },
    Killed { at: usize, id: Box<str>, result: Result<Option<Instance>, RuntimeError> },
    Seen { id: Box<str>, result: Result<(String, Instance), RuntimeError> },
    Removed { at: usize, id: Box<str>, result: Result<(), RuntimeError> },
    Probed { at: usize, kind: ProbeKind, id: Box<str>, answer: Answer },
    StatusSent { patch: serde_json::Value, result: Result<Arc<Object>, ApiError> },
    Resized(Result<(), String>),
    Forgotten(Result<(), String>),
}

/// An error with its causes, in one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

impl Shared {
    pub(crate) fn facts(&self, pod_ips: Vec<IpAddr>) -> PodFacts {
        PodFacts { host_ip: self.config.node_ip, pod_ips, allocatable: self.allocatable.clone() }
    }

    /// Records an event about a pod, or about one of its containers.
    pub(crate) fn event(
        &self,
        pod: &Pod,
        uid: &str,
        container: Option<(Role, &str)>,
        severity: Severity,
        reason: impl Into<String>,
        message: impl Into<String>,
    ) {
        let path = container.map(|(role, name)| match role {
            Role::Main => format!("spec.containers{{{name}}}"),
            Role::Init | Role::Sidecar => format!("spec.initContainers{{{name}}}"),
            Role::Ephemeral => format!("spec.ephemeralContainers{{{name}}}"),
        });
        self.recorder.record(Subject::pod(pod, uid, path), severity, reason, message);
    }
}

fn timestamp(nanos: i64) -> Option<Timestamp> {
    (nanos > 0).then(|| Timestamp::from_nanosecond(i128::from(nanos)).ok()).flatten()
}

/// An instance as the runtime tells of it; the last words of one that exited are read.
pub(crate) async fn instance_of(shared: &Shared, uid: &str, status: ContainerStatus) -> Instance {
    let state = match status.state {
        ContainerState::Created => State::Created,
        ContainerState::Running => State::Running,
        ContainerState::Exited => State::Exited,
        ContainerState::Unknown => State::Unknown,
    };
    let mut message = status.message.clone();
    if state == State::Exited {
        let last_words = last_words(shared, uid, &status).await;
        if !last_words.is_empty() {
            message = last_words;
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
pub(crate) fn log_link(shared: &Shared, uid: &str, status: &ContainerStatus) -> Option<ContainerLink> {
    let (namespace, name) =
        (status.labels.get(sandbox::POD_NAMESPACE)?, status.labels.get(sandbox::POD_NAME)?);
    let entry = shared.config.pod_log_dir(namespace, name, uid);
    ContainerLink::new(&entry, &status.metadata.name, status.metadata.attempt, &status.id)
}

async fn last_words(shared: &Shared, uid: &str, status: &ContainerStatus) -> String {
    let name = &status.metadata.name;
    let file = message_file(&shared.config, uid, name, status.metadata.attempt);
    let policy = status.annotations.get(crate::container::config::MESSAGE_POLICY);
    let fallback = policy.is_some_and(|p| p == "FallbackToLogsOnError") && status.exit_code != 0;
    let log = status.log_path.clone();
    let read = tokio::task::spawn_blocking(move || {
        let text = logs::tail_of_file(&file, MESSAGE_LIMIT).unwrap_or_default();
        if text.is_empty() && fallback { logs::tail_of_log(&log, 80, 2048).unwrap_or_default() } else { text }
    });
    read.await.unwrap_or_default()
}

/// The handler of the pod's RuntimeClass. The pod keeps it, also when no master answers.
async fn runtime_handler(shared: &Shared, pod: &Pod, uid: &str) -> Result<String, String> {
    let Some(class) = spec_of(pod).runtime_class_name.as_deref().filter(|name| !name.is_empty()) else {
        return Ok(String::new());
    };
    let note = shared.config.pod_dir(uid).join("handler.json");
    if let Some(handler) = notes::read(&note) {
        return Ok(handler);
    }
    let class = api::get(shared.client.as_ref(), &api::RUNTIME_CLASSES, "", class)
        .await
        .map_err(|e| e.to_string())?;
    let handler = class.to_value()["handler"].as_str().unwrap_or_default().to_owned();
    notes::write(&note, &handler).map(|()| handler).map_err(|e| e.to_string())
}

pub(crate) async fn create_sandbox(
    shared: Arc<Shared>,
    pod: Arc<Pod>,
    uid: Box<str>,
    attempt: u32,
) -> Outcome {
    let Ok(_permit) = shared.starts.acquire().await else {
        return Outcome::Sandbox {
            attempt,
            result: Err(RuntimeError::Internal("the node is stopping".into())),
        };
    };
    let dns = dns::of_pod(&pod, &shared.config);
    for message in dns.warnings {
        shared.event(&pod, &uid, None, Severity::Warning, "DNSConfigForming", message);
    }
    let result = async {
        let mut config = sandbox::config(&pod, &uid, attempt, &shared.config, dns.config)
            .map_err(RuntimeError::InvalidArgument)?;
        config.log_directory = logs::layout::publish(&shared.config, &config.log_directory);
        config.runtime_handler =
            runtime_handler(&shared, &pod, &uid).await.map_err(RuntimeError::Unavailable)?;
        if spec_of(&pod).host_users == Some(false) {
            let users = shared.allocations.users(&shared.registry, &uid).await;
            config.security_context.namespace_options.users = Some(users.map_err(RuntimeError::Unavailable)?);
        }
        let id = shared.runtime.run_pod_sandbox(config).await?;
        shared.runtime.pod_sandbox_status(&id).await
    }
    .await;
    Outcome::Sandbox { attempt, result }
}

pub(crate) async fn ensure_image(
    shared: Arc<Shared>,
    pod: Arc<Pod>,
    uid: Box<str>,
    at: usize,
    role: Role,
    spec: Container,
) -> Outcome {
    let result = images::ensure(&shared, &pod, &uid, role, &spec).await;
    Outcome::Image { at, result }
}

pub(crate) async fn post_start(
    shared: Arc<Shared>,
    pod: Arc<Pod>,
    at: usize,
    role: Role,
    index: usize,
    id: Box<str>,
    ip: Option<IpAddr>,
) -> Outcome {
    let result = match spec_at(spec_of(&pod), role, index) {
        Some(spec) => match spec.lifecycle.as_ref().and_then(|l| l.post_start.as_ref()) {
            Some(hook) => lifecycle::run(shared.runtime.as_ref(), hook, &spec, &id, ip, None).await,
            None => Ok(()),
        },
        None => Ok(()),
    };
    Outcome::Hook { at, id, result }
}

/// What a kill needs of the model.
pub(crate) struct KillInputs {
    pub(crate) at: usize,
    pub(crate) role: Role,
    pub(crate) index: usize,
    pub(crate) id: Box<str>,
    pub(crate) deadline: Timestamp,
    pub(crate) ip: Option<IpAddr>,
    /// Whether the preStop hook is still to run.
    pub(crate) hook: bool,
}

pub(crate) async fn kill(shared: Arc<Shared>, pod: Arc<Pod>, uid: Box<str>, inputs: KillInputs) -> Outcome {
    let left =
        || Duration::try_from(inputs.deadline.duration_since(Timestamp::now())).unwrap_or(Duration::ZERO);
    let forced = left().is_zero();
    if let Some(spec) = spec_at(spec_of(&pod), inputs.role, inputs.index)
        && let Some(hook) = spec.lifecycle.as_ref().and_then(|l| l.pre_stop.as_ref())
        && inputs.hook
        && !forced
    {
        let limit = left();
        let run = lifecycle::run(shared.runtime.as_ref(), hook, &spec, &inputs.id, inputs.ip, Some(limit));
        let result = tokio::time::timeout(limit, run).await;
        if let Ok(Err(why)) = result {
            let about = Some((inputs.role, spec.name.as_str()));
            tracing::debug!(
                namespace = pod.metadata.namespace,
                name = pod.metadata.name,
                error = why,
                "preStop hook failed"
            );
            shared.event(&pod, &uid, about, Severity::Warning, "FailedPreStopHook", "PreStopHook failed");
        }
    }
    let grace = if forced { Duration::from_secs(1) } else { left().max(MIN_GRACE) };
    let result = async {
        shared.runtime.stop_container(&inputs.id, grace).await?;
        match shared.runtime.container_status(&inputs.id).await {
            Ok(status) => Ok(Some(instance_of(&shared, &uid, status).await)),
            Err(e) if e.is_not_found() => Ok(None),
            Err(e) => Err(e),
        }
    }
    .await;
    if result.is_err() {
        tokio::time::sleep(FAILED_PAUSE).await;
    }
    Outcome::Killed { at: inputs.at, id: inputs.id, result }
}

/// Gives a pod and containers of it other limits. The pod as a whole gets one before they change, and one after.
pub(crate) async fn resize(
    shared: Arc<Shared>,
    sandbox: Box<str>,
    [before, after]: [LinuxContainerResources; 2],
    containers: Vec<(Box<str>, LinuxContainerResources)>,
) -> Outcome {
    let runtime = &shared.runtime;
    let result = async {
        for (id, resources) in &containers {
            // The kernel would end processes to get below the limit.
            let limit = u64::try_from(resources.memory_limit_in_bytes).unwrap_or(0);
            let used = runtime.container_stats(id).await.map_or(0, |stats| stats.memory.working_set_bytes);
            if limit > 0 && used > limit {
                return Err(format!(
                    "attempting to set container memory limit ({limit}) below current usage ({used})"
                ));
            }
        }
        runtime.update_pod_sandbox_resources(&sandbox, before).await.map_err(|e| chain(&e))?;
        for (id, resources) in containers {
            match runtime.update_container_resources(&id, resources).await {
                // It has ended meanwhile, and the next one gets them.
                Err(RuntimeError::FailedPrecondition(_) | RuntimeError::NotFound { .. }) | Ok(()) => {}
                Err(e) => return Err(chain(&e)),
            }
        }
        runtime.update_pod_sandbox_resources(&sandbox, after).await.map_err(|e| chain(&e))
    };
    Outcome::Resized(result.await)
}

pub(crate) async fn see_container(shared: Arc<Shared>, uid: Box<str>, id: Box<str>) -> Outcome {
    let result = match shared.runtime.container_status(&id).await {
        Ok(status) => {
            let name = status.metadata.name.clone();
            Ok((name, instance_of(&shared, &uid, status).await))
        }
        Err(e) => Err(e),
    };
    Outcome::Seen { id, result }
}

pub(crate) async fn remove_container(shared: Arc<Shared>, uid: Box<str>, at: usize, id: Box<str>) -> Outcome {
    let status = shared.runtime.container_status(&id).await.ok();
    let result = shared.runtime.remove_container(&id).await;
    if let (Ok(()), Some(status)) = (&result, status) {
        if let Some(link) = log_link(&shared, &uid, &status) {
            link.remove();
        }
        let log = status.log_path;
        let message = message_file(&shared.config, &uid, &status.metadata.name, status.metadata.attempt);
        let gone = tokio::task::spawn_blocking(move || {
            for path in [log, message].iter().filter(|path| !path.as_os_str().is_empty()) {
                if let Err(error) = logs::files::remove(path) {
                    tracing::debug!(%error, path = %path.display(), "a file of a removed container stayed");
                }
            }
        });
        // Nothing but a panic, which is logged.
        let _ = gone.await;
    }
    if result.is_err() {
        tokio::time::sleep(FAILED_PAUSE).await;
    }
    Outcome::Removed { at, id, result }
}

/// Deletes the API object (`api_uid`), then what the runtime and the disk still have.
pub(crate) async fn forget(shared: Arc<Shared>, m: PodModel, api_uid: Option<String>) -> Outcome {
    if let Some(uid) = api_uid
        && let Err(e) = crate::api::delete_pod(shared.client.as_ref(), m.namespace(), m.name(), &uid).await
    {
        return Outcome::Forgotten(Err(chain(&e)));
    }
    let runtime = &shared.runtime;
    for c in &m.containers {
        let ids = c.current.iter().chain(&c.previous).map(|i| i.id.clone());
        for id in ids.chain(c.dead.iter().map(|(id, _)| id.clone())) {
            if let Err(e) = runtime.remove_container(&id).await {
                tracing::warn!(
                    namespace = m.namespace(),
                    name = m.name(),
                    error = chain(&e),
                    "a container stayed"
                );
            }
        }
    }
    let sandboxes = m.sandbox.iter().map(|s| &s.id).chain(m.dead_sandboxes.iter().map(|(id, _)| id));
    for id in sandboxes {
        if let Err(e) = runtime.remove_pod_sandbox(id).await {
            tracing::warn!(namespace = m.namespace(), name = m.name(), error = chain(&e), "a sandbox stayed");
        }
    }
    let logs = shared.config.pod_log_dir(m.namespace(), m.name(), &m.uid);
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || logs::layout::remove(&logs)).await {
        tracing::warn!(namespace = m.namespace(), name = m.name(), %error, "cannot remove a pod's logs");
    }
    Outcome::Forgotten(Ok(()))
}

/// Whether a sandbox is ready, from its status.
pub(crate) fn sandbox_ready(status: &PodSandboxStatus) -> bool {
    status.state == PodSandboxState::Ready
}
