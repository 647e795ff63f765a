//! The CRI types for exec, attach, events, usage and images.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use super::{ContainerMetadata, PodSandboxMetadata, Result};

/// CRI's ExecSyncResponse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecSyncResponse {
    /// What it wrote to stdout.
    pub stdout: Vec<u8>,
    /// What it wrote to stderr.
    pub stderr: Vec<u8>,
    /// Its exit code.
    pub exit_code: i32,
}

/// CRI's ExecRequest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecRequest {
    /// The container to run the command in.
    pub container_id: String,
    /// Command and arguments.
    pub cmd: Vec<String>,
    /// Allocate a terminal. stderr is then merged into stdout.
    pub tty: bool,
    /// Connect stdin.
    pub stdin: bool,
    /// Connect stdout.
    pub stdout: bool,
    /// Connect stderr; must be false with `tty`.
    pub stderr: bool,
}

/// CRI's AttachRequest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AttachRequest {
    /// The container to attach to.
    pub container_id: String,
    /// The container has a terminal.
    pub tty: bool,
    /// Connect stdin.
    pub stdin: bool,
    /// Connect stdout.
    pub stdout: bool,
    /// Connect stderr.
    pub stderr: bool,
}

/// Size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// The streams of an exec or attach. Streams that were not requested are `None`.
pub struct ExecSession {
    /// Shutting it down sends EOF to the process.
    pub stdin: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Ends when the process has closed it.
    pub stdout: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Ends when the process has closed it.
    pub stderr: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Terminal sizes; `None` without a terminal.
    pub resize: Option<mpsc::Sender<TerminalSize>>,
    /// The exit code. For attach: that of the container's main process. Output may still be unread
    /// when it resolves: drain stdout and stderr too. Dropping it ends an exec'd command.
    pub exit: BoxFuture<'static, Result<i32>>,
}

impl std::fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExecSession")
            .field("stdin", &self.stdin.is_some())
            .field("stdout", &self.stdout.is_some())
            .field("stderr", &self.stderr.is_some())
            .field("tty", &self.resize.is_some())
            .finish_non_exhaustive()
    }
}

/// A byte stream in both directions.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

// === events ===

/// CRI's ContainerEventType.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerEventType {
    /// Created.
    Created,
    /// Started.
    Started,
    /// Exited; for a sandbox: no longer ready.
    Stopped,
    /// Removed.
    Deleted,
}

/// CRI's ContainerEventResponse, without the statuses. Callers fetch the statuses that they need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerEvent {
    /// Container id, or the sandbox's own id for events of the sandbox itself.
    pub container_id: String,
    /// What happened.
    pub container_event_type: ContainerEventType,
    /// Unix nanoseconds.
    pub created_at: i64,
    /// Sandbox id.
    pub pod_sandbox_id: String,
    /// The pod's identity.
    pub pod: PodSandboxMetadata,
}

impl ContainerEvent {
    /// Whether the event is about the sandbox itself.
    pub fn is_sandbox(&self) -> bool {
        self.container_id == self.pod_sandbox_id
    }
}

// === statistics ===

/// CRI's CpuUsage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuUsage {
    /// When the values were read.
    pub timestamp: i64,
    /// CPU time used since creation, ns.
    pub usage_core_nano_seconds: u64,
    /// CPU time in user mode, in nanoseconds; `None` if unknown.
    pub user_nano_seconds: Option<u64>,
    /// CPU time in the kernel, in nanoseconds; `None` if unknown.
    pub system_nano_seconds: Option<u64>,
    /// Periods in which it ran under a quota.
    pub periods: u64,
    /// Periods in which it was throttled.
    pub throttled_periods: u64,
    /// Total throttled time, in nanoseconds.
    pub throttled_nano_seconds: u64,
}

/// CRI's MemoryUsage, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUsage {
    /// When the values were read.
    pub timestamp: i64,
    /// Usage minus inactive file pages. Eviction and `kubectl top` use this value.
    pub working_set_bytes: u64,
    /// What is left of the limit; 0 without a limit.
    pub available_bytes: u64,
    /// Usage, page cache included.
    pub usage_bytes: u64,
    /// Anonymous memory.
    pub rss_bytes: u64,
    /// Page cache.
    pub cache_bytes: u64,
    /// Swapped out.
    pub swap_bytes: u64,
    /// Minor page faults.
    pub page_faults: u64,
    /// Major page faults.
    pub major_page_faults: u64,
    /// The number of OOM kills; `None` if unknown.
    pub oom_kills: Option<u64>,
}

/// CRI's FilesystemUsage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilesystemUsage {
    /// When measured.
    pub timestamp: i64,
    /// The directory that was measured.
    pub mountpoint: PathBuf,
    /// Bytes used.
    pub used_bytes: u64,
    /// Inodes used.
    pub inodes_used: u64,
}

/// What was read from and written to one block device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoUsage {
    /// Such as `/dev/sda`.
    pub device: String,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub write_bytes: u64,
    /// Read requests.
    pub reads: u64,
    /// Write requests.
    pub writes: u64,
}

/// CRI's ContainerStats.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ContainerStats {
    /// Container id.
    pub id: String,
    /// Its sandbox.
    pub pod_sandbox_id: String,
    /// Identity.
    pub metadata: ContainerMetadata,
    /// Labels from the config.
    pub labels: BTreeMap<String, String>,
    /// CPU.
    pub cpu: CpuUsage,
    /// Memory.
    pub memory: MemoryUsage,
    /// I/O per disk.
    pub io: Vec<IoUsage>,
    /// Writable layer, as it was at most a minute ago; `None` until first measured.
    pub writable_layer: Option<FilesystemUsage>,
    /// Processes.
    pub pids: u64,
}

/// One interface's counters, as the pod sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkInterfaceUsage {
    /// Name.
    pub name: String,
    /// Bytes received.
    pub rx_bytes: u64,
    /// Receive errors.
    pub rx_errors: u64,
    /// Bytes sent.
    pub tx_bytes: u64,
    /// Send errors.
    pub tx_errors: u64,
    /// Packets received.
    pub rx_packets: u64,
    /// Inbound packets dropped.
    pub rx_dropped: u64,
    /// Packets sent.
    pub tx_packets: u64,
    /// Outbound packets dropped.
    pub tx_dropped: u64,
}

/// CRI's PodSandboxStats.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PodSandboxStats {
    /// Sandbox id.
    pub id: String,
    /// Identity.
    pub metadata: PodSandboxMetadata,
    /// Labels from the config.
    pub labels: BTreeMap<String, String>,
    /// CPU of the pod's cgroup.
    pub cpu: CpuUsage,
    /// Memory of the pod's cgroup.
    pub memory: MemoryUsage,
    /// Processes of the pod's cgroup.
    pub pids: u64,
    /// Interfaces of the pod's network namespace, without loopback; empty with the host's.
    pub network: Vec<NetworkInterfaceUsage>,
    /// The running containers.
    pub containers: Vec<ContainerStats>,
}

// === images ===

/// CRI's Image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// Digest of the image's config: `sha256:…`.
    pub id: String,
    /// Normalised names with a tag (`docker.io/library/busybox:latest`).
    pub repo_tags: Vec<String>,
    /// Normalised names with a digest (`docker.io/library/busybox@sha256:…`).
    pub repo_digests: Vec<String>,
    /// Bytes of the compressed layers and the config.
    pub size: u64,
    /// The image's user, if it is numeric (for `runAsNonRoot`).
    pub uid: Option<i64>,
    /// The image's user, if it is a name.
    pub username: String,
    /// Never removed by garbage collection.
    pub pinned: bool,
    /// The image came from an archive, and so from an administrator. Not part of CRI.
    pub is_imported: bool,
    /// When the image was last pulled, imported or used by a container; 0 if the runtime does not report it. Not part
    /// of CRI.
    pub used_at: i64,
    /// The image's `os/architecture`, if it differs from the host's. Not part of CRI.
    pub foreign_platform: Option<String>,
}

/// The progress of a pull.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PullProgress {
    /// Bytes that have arrived.
    pub current: u64,
    /// Bytes of all layers that were missing.
    pub total: u64,
}

/// CRI's AuthConfig. Its `Debug` output omits secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AuthConfig {
    /// User name.
    pub username: String,
    /// Password.
    pub password: String,
    /// base64 of `user:password`, used when `username` is empty.
    pub auth: String,
    /// Identity token.
    pub identity_token: String,
    /// Bearer token, sent as it is.
    pub registry_token: String,
}

impl std::fmt::Debug for AuthConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthConfig").finish_non_exhaustive()
    }
}

/// CRI's ImageFsInfoResponse.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageFsInfo {
    /// Blobs and unpacked layers.
    pub image_filesystem: FilesystemUsage,
    /// Writable layers of the containers.
    pub container_filesystem: FilesystemUsage,
}
