//! The errors of runtime calls, modeled on gRPC status codes and the kubelet's reasons.

use orlop_record::RecordError;

/// Error of a [`crate::cri::Runtime`] call.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// No such sandbox, container or image. Not retryable.
    #[error("{kind} \"{id}\" not found")]
    NotFound {
        /// `sandbox`, `container`, `image`, …
        kind: &'static str,
        /// The requested ID or name.
        id: String,
    },
    /// The request can never succeed as it is; the user must change the pod.
    #[error("{0}")]
    InvalidArgument(String),
    /// The object is in the wrong state, such as a sandbox that is not ready or a container that is not running.
    /// Retryable once the state has changed.
    #[error("{0}")]
    FailedPrecondition(String),
    /// A deadline passed. Retryable.
    #[error("{0}")]
    DeadlineExceeded(String),
    /// The node lacks something (runc, overlayfs, the shim); the message says what to install.
    #[error("{0}")]
    Unavailable(String),
    /// This runtime does not implement the call.
    #[error("{0} is not supported by this runtime")]
    Unimplemented(&'static str),
    /// The image name cannot be parsed (the kubelet's `InvalidImageName`). The user must fix the pod.
    #[error("couldn't parse image name \"{image}\": {message}")]
    InvalidImageName {
        /// The name as written in the pod.
        image: String,
        /// The reason that it is invalid.
        message: String,
    },
    /// The image could not be pulled (the kubelet's `ErrImagePull`). Retried with back-off.
    #[error("failed to pull image \"{image}\": {message}")]
    ImagePull {
        /// Normalised name.
        image: String,
        /// The registry's response or the network error.
        message: String,
    },
    /// The registry could not be reached at all (the kubelet's `RegistryUnavailable`). Retried with back-off.
    #[error("failed to pull image \"{image}\": registry is unavailable: {message}")]
    RegistryUnavailable {
        /// Normalised name.
        image: String,
        /// The network error.
        message: String,
    },
    /// The archive or image is corrupt or malicious. The user must provide another.
    #[error("invalid image: {0}")]
    InvalidImage(String),
    /// The image does not fit on the node's disk. Retried with back-off; an administrator must free up space.
    #[error("no space left for the image: {reserve} must stay free on the disk of {}", directory.display())]
    NoSpace {
        /// A directory on the image file system.
        directory: std::path::PathBuf,
        /// The amount, with its unit.
        reserve: String,
    },
    /// The pod network failed. Retried with a new sandbox.
    #[error("failed to set up network for sandbox \"{id}\"")]
    Network {
        /// Sandbox id.
        id: String,
        /// Cause.
        #[source]
        source: crate::cri::NetworkError,
    },
    /// A CDI device cannot be added to a container. Retryable once its specification exists.
    #[error("CDI device injection failed")]
    Cdi(#[source] crate::cdi::CdiError),
    /// Neither NVIDIA's runtime nor CDI can provide a container's GPUs. An administrator must configure one.
    #[error(
        "cannot give the container its NVIDIA GPUs (install the NVIDIA Container Toolkit and create the pod again, or \
         run `nvidia-ctk cdi generate --output=/var/run/cdi/nvidia.yaml`)"
    )]
    Nvidia(#[source] crate::cdi::CdiError),
    /// runc failed (the kubelet's `RunContainerError`).
    #[error("{context}: {message}")]
    Runc {
        /// The operation that failed.
        context: &'static str,
        /// runc's error message.
        message: String,
    },
    /// The kernel or the disk failed. Retryable unless the disk is full.
    #[error("{context}")]
    Io {
        /// The operation that failed, including the path.
        context: String,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// A later release wrote this file. Not retryable.
    #[error(
        "{} has format {found}, but this release reads only format {supported}: run the newer release again", path.display()
    )]
    NewerFormat {
        /// The file.
        path: std::path::PathBuf,
        /// Its format number.
        found: u32,
        /// The highest format that this release reads.
        supported: u32,
    },
    /// A state file or annotation could not be encoded, or is corrupt. An administrator must investigate.
    #[error("failed to {action}")]
    Json {
        /// The operation that failed, including the file or object.
        action: String,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
    /// The TLS client for a registry could not be configured. An administrator must investigate.
    #[error("failed to configure TLS for the registry")]
    Tls(#[source] rustls::Error),
    /// A background task panicked or was cancelled. Retryable.
    #[error("a runtime task did not complete")]
    Task(#[source] tokio::task::JoinError),
    /// A helper command such as `systemctl` failed. An administrator must investigate.
    #[error("{command}: {message}")]
    Command {
        /// The command that was run.
        command: String,
        /// The command's output on stderr.
        message: String,
    },
    /// The pod's shim failed to start. Retried with a new sandbox.
    #[error("failed to start the pod's shim: {message}")]
    ShimStart {
        /// The shim's output on stderr.
        message: String,
    },
    /// The shim's reply does not match the request, which indicates a bug.
    #[error("unexpected reply from the pod's shim")]
    UnexpectedShimReply,
    /// An exec or attach session with a remote runtime failed. The client may retry.
    #[error("the session with the runtime's streaming server failed")]
    Stream(#[source] StreamError),
    /// Any other failure, such as an unclassified gRPC status. An administrator must investigate.
    #[error("{0}")]
    Internal(String),
}

impl From<RecordError> for RuntimeError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Io { action, path, source } => {
                Self::io(format!("{action} {}", path.display()), source)
            }
            RecordError::NewerFormat { path, found, supported } => {
                Self::NewerFormat { path, found, supported }
            }
            RecordError::Damaged { .. } => Self::io("read a record", error),
        }
    }
}

impl RuntimeError {
    /// Wraps an I/O error with the operation that failed.
    pub fn io(context: impl Into<String>, source: impl Into<std::io::Error>) -> Self {
        Self::Io { context: context.into(), source: source.into() }
    }

    pub(crate) fn json(action: impl Into<String>, source: serde_json::Error) -> Self {
        Self::Json { action: action.into(), source }
    }

    /// Whether the requested object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. })
    }
}

/// The failure of a session with the streaming server of a remote runtime.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The runtime returned an invalid URL.
    #[error("invalid URL")]
    Url(#[source] hyper::http::Error),
    /// The runtime returned an HTTPS URL. An administrator must reconfigure the runtime.
    #[error("TLS is not supported: configure the streaming server to listen on loopback without TLS")]
    Tls,
    /// The TCP connection failed.
    #[error("failed to connect")]
    Connect(#[source] std::io::Error),
    /// The HTTP upgrade failed.
    #[error("failed to upgrade the connection to SPDY")]
    Upgrade(#[source] hyper::Error),
    /// The SPDY connection failed.
    #[error(transparent)]
    Spdy(#[from] orlop_spdy::SpdyError),
    /// The server did not accept one of the streams.
    #[error("the server rejected the {kind} stream")]
    Rejected {
        /// The stream type, such as `stdin`.
        kind: &'static str,
    },
    /// The session was not established in time.
    #[error("timed out while opening the session")]
    Timeout,
    /// The connection ended without an exit status.
    #[error("the server closed the connection before the command exited")]
    Closed,
}
