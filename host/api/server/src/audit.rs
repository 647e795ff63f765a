//! The audit log: who asked for what, when, and what became of it.
//!
//! A [`Record`] accompanies each request, over HTTPS and of the parts of this process, and writes its events. A server without
//! a policy makes none.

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

/// What is audited, and where it is told.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    /// `audit.k8s.io/v1 Policy`
    pub policy_file: PathBuf,
    /// `-` for the standard output.
    pub log_path: PathBuf,
    /// What becomes of the log's files.
    pub limits: AuditLogLimits,
}

/// Why nothing can be audited. The operator must act.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// The policy cannot be used.
    #[error("the audit policy cannot be used")]
    Policy(#[source] ConfigurationError),
    /// The log cannot be opened.
    #[error("the audit log {} cannot be opened", path.display())]
    Log {
        /// Which file.
        path: PathBuf,
        /// Why.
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

impl Auditor {
    /// # Errors
    /// [`AuditError`]
    pub(crate) fn new(config: &AuditConfig, max_wait: Duration) -> Result<Self, AuditError> {
        let policy = Policy::read(&config.policy_file).map_err(AuditError::Policy)?;
        let path = &config.log_path;
        let out = Output::open(path, config.limits)
            .map_err(|source| AuditError::Log { path: path.clone(), source })?;
        Ok(Self { policy, log: Arc::new(Log::new(out)), max_wait })
    }

    /// Writes the log until `cancel`.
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
        match serde_json::to_vec(event) {
            Ok(mut line) => {
                line.push(b'\n');
                self.log.push(&line);
            }
            Err(error) => tracing::error!(%error, "an audit event could not be written"),
        }
    }
}

#[cfg(test)]
mod tests;
