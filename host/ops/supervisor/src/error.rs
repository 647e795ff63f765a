//! Errors of the supervisor's own work.

use orlop_record::RecordError;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) type Result<T, E = SupervisorError> = std::result::Result<T, E>;

/// The supervisor cannot start, or one of its tasks failed. Running tasks are retried.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    /// Another supervisor holds the lock of this data directory.
    #[error("another supervisor runs on {}", .0.display())]
    Locked(PathBuf),
    /// The supervisor has never joined a cluster, and no token was given.
    #[error(
        "this supervisor has no cluster yet; create a token on a master (orlop token create --master), then run: \
         orlop supervisor --server https://MASTER:6443 --token TOKEN"
    )]
    NoCluster,
    /// No host name is configured.
    #[error("the supervisor has no host name")]
    NoHost,
    /// The serving certificate has not been issued.
    #[error("the cluster has not issued a certificate yet")]
    NoCertificate,
    /// The listener failed.
    #[error("cannot listen")]
    Listen(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    File {
        /// The operation, as a verb phrase.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A command cannot read the data directory.
    #[error("cannot read {}; run this on the supervisor, as root", path.display())]
    NotOnSupervisor {
        /// The data directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A record is damaged. The operator must restore or remove it.
    #[error("{0}; restore or remove it")]
    Damaged(RecordError),
    /// A record cannot be read or written.
    #[error("cannot use the supervisor's data")]
    Record(#[from] RecordError),
    /// The cluster no longer accepts the supervisor's certificate. The operator must join it again.
    #[error("the cluster no longer accepts this supervisor; start it with --server and a new --token")]
    Unauthorized(#[source] orlop_client::ApiError),
    /// The role binding for administrators cannot be created.
    #[error("cannot bind the administrators' role")]
    BindAdmins(#[source] orlop_client::ApiError),
    /// A request to the masters failed.
    #[error("a request to the masters failed")]
    Api(#[from] orlop_client::ApiError),
    /// A master's response is invalid. It is not quoted, because it may contain a private key.
    #[error("invalid response from the master")]
    Response,
    /// A request or record cannot be encoded.
    #[error("cannot encode JSON")]
    Encode(#[from] serde_json::Error),
    /// The master could not be verified with the token.
    #[error("cannot join the cluster")]
    Trust(#[from] orlop_join::TrustError),
    /// The master rejected the token.
    #[error("cannot join the cluster")]
    Join(#[from] orlop_join::master::MasterError),
    /// This recorded address of a master is invalid.
    #[error("invalid master address `{0}`")]
    Address(String),
    /// The API client cannot be created.
    #[error(transparent)]
    Client(#[from] orlop_client::https::ConfigError),
    /// The web server's certificate is unusable.
    #[error("cannot use the serving certificate")]
    Serving(#[source] orlop_pki::PkiError),
    /// Another key or certificate is unusable.
    #[error("cannot use a key or certificate")]
    Pki(#[from] orlop_pki::PkiError),
    /// A user cannot be added, removed or verified.
    #[error(transparent)]
    User(#[from] crate::users::UserError),
    /// A blocking task panicked.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl SupervisorError {
    pub(crate) fn file(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::File { action, path: path.to_owned(), source }
    }
}
