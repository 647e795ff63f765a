//! Creates, inspects, stops and removes pod sandboxes.

use crate::allocations::{AllocationError, Allocations};
use crate::config::NodeConfig;
use crate::container::files::HostnameTooLong;
use crate::container::{dns, nvidia, sandbox};
use crate::events::{Recorder, Severity};
use crate::logs;
use crate::objects::FIRST_READ_TIMEOUT;
use crate::pod::model::spec_of;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_container::cri::{PodSandboxState, PodSandboxStatus};
use orlop_container::{Runtime, RuntimeError};
use orlop_record::{Bare, Record};
use orlop_types::core::v1::Pod;
use orlop_types::node::v1::RuntimeClass;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// How long a failed removal waits before it returns, because the worker retries it at once.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why a sandbox was not created. The worker reports it as `FailedCreatePodSandBox` and retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SandboxError {
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Hostname(#[from] HostnameTooLong),
    /// The pod's RuntimeClass cannot be read.
    #[error(transparent)]
    RuntimeClass(#[from] ApiError),
    #[error("cannot save the runtime handler")]
    SaveHandler(#[source] std::io::Error),
    #[error(transparent)]
    Allocation(#[from] AllocationError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

/// Operates on pod sandboxes.
pub(crate) struct Sandboxes {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) recorder: Recorder,
    pub(crate) allocations: Arc<Allocations>,
    /// Limits how many sandboxes and containers the node creates at a time.
    pub(crate) starts: Arc<Semaphore>,
}

impl Sandboxes {
    pub(crate) async fn create(
        &self,
        pod: &Pod,
        uid: &str,
        attempt: u32,
    ) -> Result<PodSandboxStatus, SandboxError> {
        let _permit = self.starts.acquire().await.map_err(|_| SandboxError::Stopping)?;
        let dns = dns::of_pod(pod, &self.config);
        for message in dns.warnings {
            self.recorder.pod_event(pod, uid, None, Severity::Warning, "DNSConfigForming", message);
        }
        let mut config = sandbox::config(pod, uid, attempt, &self.config, dns.config)?;
        config.log_directory = logs::layout::publish(&self.config, &config.log_directory);
        config.runtime_handler = self.runtime_handler(pod, uid).await?;
        if spec_of(pod).host_users == Some(false) {
            config.security_context.namespace_options.users = Some(self.allocations.users(uid)?);
        }
        let id = self.runtime.run_pod_sandbox(config).await?;
        Ok(self.runtime.pod_sandbox_status(&id).await?)
    }

    /// Returns the handler of the pod's RuntimeClass. It is saved on disk, so later sandboxes need no API server.
    async fn runtime_handler(&self, pod: &Pod, uid: &str) -> Result<String, SandboxError> {
        if nvidia::wants_runtime(pod, &self.config.kubelet_dir) {
            let mut handlers = self.runtime.status().await?.features.handlers.into_iter();
            return Ok(handlers.find(|name| name == orlop_container::nvidia::HANDLER).unwrap_or_default());
        }
        let Some(class) = spec_of(pod).runtime_class_name.as_deref().filter(|name| !name.is_empty()) else {
            return Ok(String::new());
        };
        let file = self.config.pod_dir(uid).join("handler.json");
        if let Some(Bare(handler)) = Bare::read_file_or_warn(&file) {
            return Ok(handler);
        }

        let classes = Api::<RuntimeClass>::all(&*self.client).with_timeout(FIRST_READ_TIMEOUT);
        let handler = Bare(classes.get(class).await?.handler);
        handler.write_file_and_directory(&file).map_err(SandboxError::SaveHandler)?;
        Ok(handler.0)
    }

    pub(crate) async fn inspect(&self, id: &str) -> Result<PodSandboxStatus, RuntimeError> {
        self.runtime.pod_sandbox_status(id).await
    }

    pub(crate) async fn stop(&self, id: &str) -> Result<(), RuntimeError> {
        self.runtime.stop_pod_sandbox(id).await
    }

    pub(crate) async fn remove(&self, id: &str) -> Result<(), RuntimeError> {
        let result = self.runtime.remove_pod_sandbox(id).await;
        if result.is_err() {
            tokio::time::sleep(REMOVAL_RETRY_DELAY).await;
        }
        result
    }
}

pub(crate) fn is_ready(status: &PodSandboxStatus) -> bool {
    status.state == PodSandboxState::Ready
}
