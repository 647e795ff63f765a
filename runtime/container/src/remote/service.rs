//! Implements CRI's RuntimeService for the remote driver.

use super::wire::{self, Number, Text};
use super::{
    CONFIG, IMAGE, IMAGE_ID, QUERY_TIMEOUT, RemoteRuntime, SANDBOX, TIMEOUT, UNLIMITED_TIMEOUT, decode,
    encode, streams,
};
use crate::cri::*;
use crate::runc::now;
use async_trait::async_trait;
use futures::stream::BoxStream;
use prost::Message;
use std::mem::take;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

fn ignore_not_found(result: Result<()>) -> Result<()> {
    result.or_else(|e| if e.is_not_found() { Ok(()) } else { Err(e) })
}

/// Converts to whole seconds, which CRI uses.
fn seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

async fn create(directory: &Path) -> Result<()> {
    tokio::fs::create_dir_all(directory)
        .await
        .map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))
}

impl RemoteRuntime {
    pub(super) async fn sandboxes<A: Message + Default>(&self, filter: PodSandboxFilter) -> Result<A> {
        let filter = Some(wire::PodSandboxFilter {
            id: filter.id.unwrap_or_default(),
            state: filter.state.map(|state| Number { value: state as i64 }),
            label_selector: self.owned(filter.label_selector),
        });
        self.call("ListPodSandbox", &wire::ListPodSandboxRequest { filter }).await
    }

    pub(super) async fn containers<A: Message + Default>(&self, filter: ContainerFilter) -> Result<A> {
        let filter = Some(wire::ContainerFilter {
            id: filter.id.unwrap_or_default(),
            state: filter.state.map(|state| Number { value: state as i64 }),
            pod_sandbox_id: filter.pod_sandbox_id.unwrap_or_default(),
            label_selector: self.owned(filter.label_selector),
        });
        self.call("ListContainers", &wire::ListContainersRequest { filter }).await
    }

    fn encode_sandbox(&self, config: &PodSandboxConfig) -> wire::PodSandboxConfig {
        let mut config = config.clone();
        let (labels, mut annotations) = (self.owned(take(&mut config.labels)), take(&mut config.annotations));
        // A runtime can be configured to copy these to the containers, where they would request devices.
        annotations.retain(|name, _| !name.contains(crate::cdi::ANNOTATION_PREFIX));
        annotations.insert(CONFIG.to_owned(), serde_json::to_string(&config).unwrap_or_default());
        let cgroup = self.cgroups.path(&config.cgroup_parent);
        encode::sandbox(PodSandboxConfig { labels, annotations, ..config }, cgroup)
    }

    async fn sandboxes_of(&self, pod: &PodSandboxMetadata) -> Result<Vec<PodSandbox>> {
        let label_selector = [("io.kubernetes.pod.uid".to_owned(), pod.uid.clone())].into();
        self.list_pod_sandbox(PodSandboxFilter { label_selector, ..PodSandboxFilter::default() }).await
    }

    /// Removes the pod's cgroup once its last sandbox is gone.
    async fn release(&self, config: &PodSandboxConfig) -> Result<()> {
        if self.sandboxes_of(&config.metadata).await?.is_empty() {
            self.cgroups.remove(&config.cgroup_parent).await?;
        }
        Ok(())
    }

    /// Removes a sandbox whose creation failed or whose response was lost. Its name would otherwise block the next
    /// attempt.
    async fn clear_sandbox(&self, config: &PodSandboxConfig) -> Result<()> {
        for stray in self.sandboxes_of(&config.metadata).await? {
            if stray.metadata == config.metadata {
                self.remove_pod_sandbox(&stray.id).await?;
            }
        }
        self.release(config).await
    }

    /// Like [`Self::clear_sandbox`], for a container.
    async fn clear_container(&self, sandbox: &str, metadata: &ContainerMetadata) -> Result<()> {
        let filter =
            ContainerFilter { pod_sandbox_id: Some(sandbox.to_owned()), ..ContainerFilter::default() };
        for stray in self.list_containers(filter).await? {
            if stray.metadata == *metadata {
                self.remove_container(&stray.id).await?;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Runtime for RemoteRuntime {
    async fn version(&self) -> Result<VersionResponse> {
        Ok(self.facts.version.clone())
    }

    async fn status(&self) -> Result<RuntimeStatus> {
        let answer: wire::StatusResponse = self.call_within("Status", &(), QUERY_TIMEOUT).await?;
        let condition = |wire::RuntimeCondition { kind, status, reason, message }| RuntimeCondition {
            r#type: kind,
            status,
            reason,
            message,
        };
        let conditions = answer.status.unwrap_or_default().conditions.into_iter().map(condition).collect();
        Ok(RuntimeStatus { conditions, features: self.facts.features.clone() })
    }

    async fn run_pod_sandbox(&self, config: PodSandboxConfig) -> Result<String> {
        create(&config.log_directory).await?;
        self.cgroups.limit(&config.cgroup_parent, config.resources.clone()).await?;
        let request = wire::RunPodSandboxRequest {
            config: Some(self.encode_sandbox(&config)),
            runtime_handler: config.runtime_handler.clone(),
        };
        let made = self.call_within("RunPodSandbox", &request, 2 * TIMEOUT).await.map(|Text { text }| text);
        match &made {
            Ok(id) => drop(self.configs.lock().insert(id.clone(), Arc::new(config))),
            // If the cleanup fails too, the next attempt repeats it.
            Err(_) => drop(self.clear_sandbox(&config).await),
        }
        made
    }

    async fn stop_pod_sandbox(&self, id: &str) -> Result<()> {
        ignore_not_found(self.by_id("StopPodSandbox", id).await)
    }

    async fn remove_pod_sandbox(&self, id: &str) -> Result<()> {
        let config = match self.config_of(id).await {
            Ok(config) => config,
            Err(error) => return ignore_not_found(Err(error)),
        };
        ignore_not_found(self.by_id("RemovePodSandbox", id).await)?;
        self.release(&config).await?;
        self.configs.lock().remove(id);
        Ok(())
    }

    async fn pod_sandbox_status(&self, id: &str) -> Result<PodSandboxStatus> {
        let answer: wire::PodSandboxStatusResponse = self.by_id("PodSandboxStatus", id).await?;
        let status = decode::sandbox_status(answer.status.unwrap_or_default());
        if status.state == PodSandboxState::Ready {
            self.events.mark_running(id, id);
        }
        Ok(status)
    }

    async fn list_pod_sandbox(&self, filter: PodSandboxFilter) -> Result<Vec<PodSandbox>> {
        let answer: wire::ListPodSandboxResponse = self.sandboxes(filter).await?;
        Ok(answer.items.into_iter().map(decode::sandbox).collect())
    }

    async fn update_pod_sandbox_resources(&self, id: &str, resources: LinuxContainerResources) -> Result<()> {
        self.cgroups.limit(&self.config_of(id).await?.cgroup_parent, resources).await
    }

    async fn create_container(&self, sandbox: &str, mut config: ContainerConfig) -> Result<String> {
        let pod = self.config_of(sandbox).await?;
        let missing = || RuntimeError::NotFound { kind: "image", id: config.image.image.clone() };
        let image = self.image_status(&config.image).await?.ok_or_else(missing)?;
        self.used.lock().insert(image.id.clone(), now());
        let context = &mut config.security_context;
        context.namespace_options.users = pod.security_context.namespace_options.users;
        // CRI requires a user when a group is set, and leaves it to the client to find one.
        if context.run_as_user.is_none() && context.run_as_username.is_empty() {
            context.run_as_user = image.uid.or(image.username.is_empty().then_some(0));
            context.run_as_username = image.username;
        }
        if let Some(uid) = context.run_as_user.filter(|uid| !crate::spec::user::is_valid_id(*uid)) {
            return Err(RuntimeError::InvalidArgument(format!(
                "user ID {uid} is not between 0 and 4294967294"
            )));
        }
        self.facts.check(&config)?;
        self.pass_devices(&pod.runtime_handler, &mut config).await?;
        config.resources.unified.extend(self.cgroups.container_defaults(&pod.cgroup_parent));
        if let Some(directory) = pod.log_directory.join(&config.log_path).parent() {
            create(directory).await?;
        }
        config.labels = self.owned(config.labels);
        let notes = [(SANDBOX, sandbox), (IMAGE, &config.image.user_specified_image), (IMAGE_ID, &image.id)];
        config.annotations.extend(notes.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let metadata = config.metadata.clone();
        let request = wire::CreateContainerRequest {
            pod_sandbox_id: sandbox.to_owned(),
            config: Some(encode::container(config)),
            sandbox_config: Some(self.encode_sandbox(&pod)),
        };
        let made = self.call("CreateContainer", &request).await.map(|Text { text }| text);
        if made.is_err() {
            let _ = self.clear_container(sandbox, &metadata).await;
        }
        made
    }

    async fn start_container(&self, id: &str) -> Result<()> {
        self.call("StartContainer", &Text { text: id.to_owned() }).await
    }

    async fn stop_container(&self, id: &str, timeout: Duration) -> Result<()> {
        // The runtime converts the timeout to nanoseconds, which must not overflow.
        let timeout = timeout.min(365 * UNLIMITED_TIMEOUT);
        let request = wire::StopContainerRequest { container_id: id.to_owned(), timeout: seconds(timeout) };
        ignore_not_found(self.call_about("StopContainer", id, &request, timeout + TIMEOUT).await)
    }

    async fn remove_container(&self, id: &str) -> Result<()> {
        ignore_not_found(self.by_id("RemoveContainer", id).await)
    }

    async fn list_containers(&self, filter: ContainerFilter) -> Result<Vec<Container>> {
        let answer: wire::ListContainersResponse = self.containers(filter).await?;
        Ok(answer.containers.into_iter().map(decode::container).collect())
    }

    async fn container_status(&self, id: &str) -> Result<ContainerStatus> {
        let answer: wire::ContainerStatusResponse = self.by_id("ContainerStatus", id).await?;
        let status = decode::container_status(answer.status.unwrap_or_default());
        if status.state == ContainerState::Running {
            self.events.mark_running(id, &status.pod_sandbox_id);
        }
        Ok(status)
    }

    async fn update_container_resources(&self, id: &str, resources: LinuxContainerResources) -> Result<()> {
        let request = wire::UpdateContainerResourcesRequest {
            container_id: id.to_owned(),
            linux: Some(encode::resources(resources)),
        };
        self.call_about("UpdateContainerResources", id, &request, TIMEOUT).await
    }

    async fn reopen_container_log(&self, id: &str) -> Result<()> {
        self.by_id("ReopenContainerLog", id).await
    }

    async fn exec_sync(&self, id: &str, cmd: Vec<String>, timeout: Duration) -> Result<ExecSyncResponse> {
        let timeout = if timeout.is_zero() { UNLIMITED_TIMEOUT } else { timeout.min(UNLIMITED_TIMEOUT) };
        let request = wire::ExecSyncRequest { container_id: id.to_owned(), cmd, timeout: seconds(timeout) };
        let wire::ExecSyncResponse { stdout, stderr, exit_code } =
            self.call_about("ExecSync", id, &request, timeout + TIMEOUT).await?;
        Ok(ExecSyncResponse { stdout, stderr, exit_code })
    }

    async fn exec(&self, request: ExecRequest) -> Result<ExecSession> {
        let ExecRequest { container_id, cmd, tty, stdin, stdout, stderr } = request;
        let Text { text: url } =
            self.call("Exec", &wire::ExecRequest { container_id, cmd, tty, stdin, stdout, stderr }).await?;
        streams::session(&url, [stdin, stdout, stderr, tty]).await
    }

    async fn attach(&self, request: AttachRequest) -> Result<ExecSession> {
        let AttachRequest { container_id, tty, stdin, stdout, stderr } = request;
        let stderr = stderr && !tty;
        let Text { text: url } =
            self.call("Attach", &wire::AttachRequest { container_id, tty, stdin, stdout, stderr }).await?;
        streams::session(&url, [stdin, stdout, stderr, tty]).await
    }

    async fn port_forward(&self, id: &str, port: u16) -> Result<Box<dyn Connection>> {
        let config = self.config_of(id).await?;
        let gone = || RuntimeError::FailedPrecondition(format!("sandbox container \"{id}\" is not running"));
        let netns = match config.security_context.namespace_options.network {
            NamespaceMode::Node => None,
            _ => Some(
                format!(
                    "/proc/{}/ns/net",
                    self.cgroups.process_in_pod(&config.cgroup_parent).ok_or_else(gone)?
                )
                .into(),
            ),
        };
        crate::loopback::connect(netns, port).await
    }

    async fn container_stats(&self, id: &str) -> Result<ContainerStats> {
        let mut found = self
            .list_container_stats(ContainerFilter { id: Some(id.to_owned()), ..ContainerFilter::default() })
            .await?;
        found
            .pop()
            .ok_or_else(|| RuntimeError::FailedPrecondition(format!("container \"{id}\" is not running")))
    }

    async fn list_container_stats(&self, filter: ContainerFilter) -> Result<Vec<ContainerStats>> {
        self.usage_of_containers(filter).await
    }

    async fn pod_sandbox_stats(&self, id: &str) -> Result<PodSandboxStats> {
        let mut found = self
            .usage_of_pods(PodSandboxFilter { id: Some(id.to_owned()), ..PodSandboxFilter::default() })
            .await?;
        found.pop().ok_or_else(|| RuntimeError::NotFound { kind: "sandbox", id: id.to_owned() })
    }

    async fn list_pod_sandbox_stats(&self, filter: PodSandboxFilter) -> Result<Vec<PodSandboxStats>> {
        self.usage_of_pods(filter).await
    }

    async fn limit_cgroup(&self, path: &str, resources: LinuxContainerResources) -> Result<()> {
        self.cgroups.limit(path, resources).await
    }

    fn cgroup_path(&self, name: &str) -> String {
        self.cgroups.path(name)
    }

    fn cgroup_stats(&self, path: &str) -> Option<CgroupStats> {
        self.cgroups.files.stats(&self.cgroups.path(path), now())
    }

    fn get_container_events(&self) -> BoxStream<'static, ContainerEvent> {
        self.events.subscribe()
    }
}
