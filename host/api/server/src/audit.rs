//! Audit logging.
//!
//! A [`Record`] accompanies each HTTPS or in-process request and writes its events. A server without an audit policy
//! creates no records.

mod event;
mod log;

mod objects;
mod policy;
mod record;
mod rotation;

pub(crate) use event::Event;
pub(crate) use record::Record;
pub use rotation::Limits as AuditLogLimits;

use log::Log;
use orlop_auth::configuration::ConfigurationError;
use policy::Policy;
use rotation::Output;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The audit policy and the location of the log.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    /// `audit.k8s.io/v1 Policy`
    pub policy_file: PathBuf,
    /// `-` for standard output.
    pub log_path: PathBuf,
    /// The limits for log rotation.
    pub limits: AuditLogLimits,
}

/// Why audit logging cannot start. The operator must fix the configuration.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// The policy is invalid or unreadable.
    #[error("failed to load the audit policy")]
    Policy(#[source] ConfigurationError),
    /// The log cannot be opened.
    #[error("failed to open the audit log {}", path.display())]
    Log {
        /// The path of the log.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// The policy and the log.
pub(crate) struct Auditor {
    policy: Policy,
    log: Arc<Log>,
    /// How long a request waits for the log.
    max_wait: Duration,
}

impl AuditConfig {
    fn policy(&self) -> Result<Policy, AuditError> {
        Policy::read(&self.policy_file).map_err(AuditError::Policy)
    }

    /// Reads the policy without opening the log.
    pub(crate) fn validate(&self) -> Result<(), AuditError> {
        self.policy().map(drop)
    }
}

impl Auditor {
    /// # Errors
    /// [`AuditError`]
    pub(crate) fn new(config: &AuditConfig, max_wait: Duration) -> Result<Self, AuditError> {
        let policy = config.policy()?;
        let path = &config.log_path;
        let out = Output::open(path, config.limits)
            .map_err(|source| AuditError::Log { path: path.clone(), source })?;
        Ok(Self { policy, log: Arc::new(Log::new(out)), max_wait })
    }

    /// Writes the log until `cancel` fires.
    pub(crate) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        self.log.clone().run(cancel).await;
    }

    pub(crate) fn metrics(&self) -> String {
        self.log.metrics()
    }

    async fn ready(&self) {
        self.log.ready(self.max_wait).await;
    }

    fn write(&self, event: &Event) {
        match event.to_line() {
            Ok(line) => self.log.push(line.as_bytes()),
            Err(error) => tracing::error!(%error, "failed to encode an audit event"),
        }
    }
}

#[cfg(test)]
mod tests;
