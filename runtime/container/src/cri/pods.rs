//! The CRI types for versions, sandboxes and containers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// CRI's VersionResponse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionResponse {
    /// Version of this interface ("v1").
    pub version: String,
    /// Name of the runtime.
    pub runtime_name: String,
    /// Version of the runtime.
    pub runtime_version: String,
    /// CRI API version of the runtime.
    pub runtime_api_version: String,
}

/// CRI's RuntimeStatus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeStatus {
    /// `RuntimeReady`, `NetworkReady` and possibly others.
    pub conditions: Vec<RuntimeCondition>,
    /// The optional features that the runtime supports on this host.
    pub features: RuntimeFeatures,
}

/// Optional runtime features. A runtime silently ignores fields that it does not know, so callers must not set a field
/// whose feature is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeFeatures {
    /// The handlers that RuntimeClasses may name.
    pub handlers: Vec<String>,
    /// [`NamespaceOption::users`]
    pub user_namespaces: bool,
    /// [`Mount::recursive_read_only`]
    pub recursive_read_only_mounts: bool,
    /// [`SupplementalGroupsPolicy::Strict`]
    pub supplemental_groups_policy: bool,
}

impl RuntimeStatus {
    /// The condition of that type.
    pub fn condition(&self, r#type: &str) -> Option<&RuntimeCondition> {
        self.conditions.iter().find(|c| c.r#type == r#type)
    }
}

/// CRI's RuntimeCondition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeCondition {
    /// [`RUNTIME_READY`] or [`NETWORK_READY`].
    pub r#type: String,
    /// Whether the condition is true.
    pub status: bool,
    /// A CamelCase reason, if the condition is false.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}

/// The runtime is up and can run containers.
pub const RUNTIME_READY: &str = "RuntimeReady";
/// The runtime's network is up.
pub const NETWORK_READY: &str = "NetworkReady";

// === sandboxes ===

/// CRI's PodSandboxMetadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PodSandboxMetadata {
    /// Pod name.
    pub name: String,
    /// Pod UID.
    pub uid: String,
    /// Pod namespace.
    pub namespace: String,
    /// How many sandboxes this pod had before.
    pub attempt: u32,
}

/// CRI's PodSandboxConfig, merged with its Linux part.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodSandboxConfig {
    /// Identity of the sandbox.
    pub metadata: PodSandboxMetadata,
    /// The handler of the pod's RuntimeClass; empty for the default one.
    pub runtime_handler: String,
    /// The pod's hostname; empty with host networking.
    pub hostname: String,
    /// The directory that the containers' `log_path` is relative to. Created if missing.
    pub log_directory: PathBuf,
    /// If set, the runtime writes `/etc/resolv.conf` for containers that do not mount their own.
    pub dns_config: Option<DnsConfig>,
    /// Host ports, which are passed to the pod network.
    pub port_mappings: Vec<PortMapping>,
    /// Labels that list filters can match.
    pub labels: BTreeMap<String, String>,
    /// Opaque to the runtime.
    pub annotations: BTreeMap<String, String>,
    /// The pod's cgroup (`/<root>/<qos>/pod<uid>`), the parent of its containers' cgroups. The runtime creates it,
    /// applies `resources`, and removes it with the sandbox. Defaults to `/orlop/pod<uid>` if empty.
    pub cgroup_parent: String,
    /// Limits of the pod's cgroup (the sum of its containers, where bounded).
    pub resources: LinuxContainerResources,
    /// Kernel parameters, set in the sandbox's namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Namespaces, identity and privileges of the sandbox.
    pub security_context: SandboxSecurityContext,
}

/// CRI's LinuxSandboxSecurityContext.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SandboxSecurityContext {
    /// Which namespaces the pod shares with the node.
    pub namespace_options: NamespaceOption,
    /// The pod's SELinux label.
    pub selinux_options: Option<SeLinuxOption>,
    /// Sandbox may run privileged containers.
    pub privileged: bool,
}

/// CRI's NamespaceMode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamespaceMode {
    /// Shared by the pod.
    #[default]
    Pod,
    /// One for each container (pid only).
    Container,
    /// Shared with the node.
    Node,
    /// Shared with the container `target_id` of the same pod (PID only).
    Target,
}

/// CRI's NamespaceOption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceOption {
    /// `Pod` or `Node`.
    pub network: NamespaceMode,
    /// `Pod` (shareProcessNamespace), `Container` (the default), `Node` or `Target`.
    pub pid: NamespaceMode,
    /// `Pod` or `Node`.
    pub ipc: NamespaceMode,
    /// Container whose pid namespace is joined when `pid` is `Target`.
    pub target_id: String,
    /// For a pod with its own user namespace: the first of the [`USERS`] host IDs that its users and groups map to.
    pub users: Option<u32>,
}

/// The number of IDs in a pod's user namespace.
pub const USERS: u32 = 1 << 16;

/// CRI's SELinuxOption. Empty fields use the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SeLinuxOption {
    /// User.
    pub user: String,
    /// Role.
    pub role: String,
    /// Type.
    pub r#type: String,
    /// Level.
    pub level: String,
}

impl Default for NamespaceOption {
    fn default() -> Self {
        Self {
            network: NamespaceMode::Pod,
            pid: NamespaceMode::Container,
            ipc: NamespaceMode::Pod,
            target_id: String::new(),
            users: None,
        }
    }
}

/// CRI's DNSConfig.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsConfig {
    /// `nameserver` lines.
    pub servers: Vec<String>,
    /// The `search` line.
    pub searches: Vec<String>,
    /// The `options` line.
    pub options: Vec<String>,
}

/// Transport protocol of a port mapping.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

/// CRI's PortMapping.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortMapping {
    /// Protocol.
    pub protocol: Protocol,
    /// Port in the pod.
    pub container_port: u16,
    /// Port on the node.
    pub host_port: u16,
    /// Address on the node; `None` means all.
    pub host_ip: Option<IpAddr>,
}

/// CRI's PodSandboxState.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodSandboxState {
    /// Containers can be created in it.
    Ready,
    /// The sandbox was stopped or its shim died. Remove it and create a new one.
    NotReady,
}

/// CRI's PodSandboxStatus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodSandboxStatus {
    /// Sandbox id.
    pub id: String,
    /// Identity.
    pub metadata: PodSandboxMetadata,
    /// State.
    pub state: PodSandboxState,
    /// Unix nanoseconds.
    pub created_at: i64,
    /// The pod's addresses, primary first; empty with host networking.
    pub ips: Vec<IpAddr>,
    /// The namespace modes that it was created with.
    pub namespace_options: NamespaceOption,
    /// Labels from the config.
    pub labels: BTreeMap<String, String>,
    /// Annotations from the config.
    pub annotations: BTreeMap<String, String>,
    /// Path of the pinned network namespace, when the pod has its own.
    pub netns_path: Option<PathBuf>,
}

/// CRI's PodSandbox (the list entry).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodSandbox {
    /// Sandbox id.
    pub id: String,
    /// Identity.
    pub metadata: PodSandboxMetadata,
    /// State.
    pub state: PodSandboxState,
    /// Unix nanoseconds.
    pub created_at: i64,
    /// Labels from the config.
    pub labels: BTreeMap<String, String>,
    /// Annotations from the config.
    pub annotations: BTreeMap<String, String>,
}

/// CRI's PodSandboxFilter: fields are ANDed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodSandboxFilter {
    /// Exact id.
    pub id: Option<String>,
    /// State.
    pub state: Option<PodSandboxState>,
    /// Labels that must all match.
    pub label_selector: BTreeMap<String, String>,
}

// === containers ===

/// CRI's ContainerMetadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContainerMetadata {
    /// Container name in the pod.
    pub name: String,
    /// Restart count.
    pub attempt: u32,
}

/// CRI's ImageSpec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageSpec {
    /// Tag, digest reference or image id.
    pub image: String,
    /// The image name as written in the pod.
    pub user_specified_image: String,
    /// Opaque to the runtime.
    pub annotations: BTreeMap<String, String>,
}

impl ImageSpec {
    /// Creates a spec from the image name in a pod.
    pub fn new(image: impl Into<String>) -> Self {
        let image = image.into();
        Self { user_specified_image: image.clone(), image, annotations: BTreeMap::new() }
    }
}

/// CRI's ContainerConfig, merged with its Linux part.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerConfig {
    /// Identity.
    pub metadata: ContainerMetadata,
    /// The image to run.
    pub image: ImageSpec,
    /// The pod's `command`. If empty, the image's entrypoint is used.
    pub command: Vec<String>,
    /// The pod's `args`. If empty, the image's cmd is used, unless `command` is set.
    pub args: Vec<String>,
    /// The working directory. Defaults to the image's, or `/`.
    pub working_dir: String,
    /// Added to the image's environment, overriding it.
    pub envs: Vec<KeyValue>,
    /// Bind mounts. A missing `host_path` is an error.
    pub mounts: Vec<Mount>,
    /// Host devices.
    pub devices: Vec<Device>,
    /// Devices by their names in the Container Device Interface.
    pub cdi_devices: Vec<String>,
    /// How `NVIDIA_VISIBLE_DEVICES` is treated. Not part of CRI, and needed only to create the container.
    #[serde(skip)]
    pub gpu_access: crate::nvidia::GpuAccess,
    /// Labels that list filters can match.
    pub labels: BTreeMap<String, String>,
    /// Opaque to the runtime.
    pub annotations: BTreeMap<String, String>,
    /// The log file, relative to the sandbox's `log_directory`. If empty, output is discarded.
    pub log_path: String,
    /// Keep stdin open for attach.
    pub stdin: bool,
    /// Close stdin when the first attached client disconnects.
    pub stdin_once: bool,
    /// Allocate a terminal.
    pub tty: bool,
    /// cgroup limits.
    pub resources: LinuxContainerResources,
    /// Identity and privileges.
    pub security_context: ContainerSecurityContext,
    /// Overrides the stop signal ("SIGTERM", "TERM" or a number). Defaults to the image's, or SIGTERM.
    pub stop_signal: String,
}

/// CRI's KeyValue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    /// Name.
    pub key: String,
    /// Value.
    pub value: String,
}

/// CRI's MountPropagation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountPropagation {
    /// `None` in the Kubernetes API.
    #[default]
    Private,
    /// `HostToContainer`.
    HostToContainer,
    /// `Bidirectional`.
    Bidirectional,
}

/// CRI's Mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    /// Absolute path in the container.
    pub container_path: String,
    /// Path on the node.
    pub host_path: PathBuf,
    /// Read-only.
    pub readonly: bool,
    /// Make its submounts read-only too.
    pub recursive_read_only: bool,
    /// Relabel its files with the container's SELinux label.
    pub selinux_relabel: bool,
    /// Propagation.
    pub propagation: MountPropagation,
    /// An image to mount instead of `host_path`, read-only and without execute permission. It must be present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageSpec>,
    /// The path to mount from that image; empty for the whole image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_sub_path: String,
}

/// CRI's Device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Device {
    /// Path in the container.
    pub container_path: String,
    /// Path on the node.
    pub host_path: PathBuf,
    /// A subset of `rwm`.
    pub permissions: String,
}

/// CRI's LinuxContainerResources. Zero and empty mean "not set".
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinuxContainerResources {
    /// CFS period in µs.
    pub cpu_period: u64,
    /// CFS quota in µs per period; negative: unlimited.
    pub cpu_quota: i64,
    /// CPU shares, v1 scale (2–262144); converted to weight on v2.
    pub cpu_shares: u64,
    /// Bytes; negative: unlimited.
    pub memory_limit_in_bytes: i64,
    /// The combined limit for memory and swap in bytes; converted on v2.
    pub memory_swap_limit_in_bytes: i64,
    /// −1000 to 1000. Lowering below the host's own needs CAP_SYS_RESOURCE and is skipped without it.
    pub oom_score_adj: i32,
    /// CPU list, such as `0-1`.
    pub cpuset_cpus: String,
    /// NUMA node list.
    pub cpuset_mems: String,
    /// The maximum number of processes; negative means unlimited. Not part of CRI: the kubelet sets it on the pod's
    /// cgroup.
    pub pids_limit: i64,
    /// Bytes of huge pages, by page size as the kernel writes it (`2MB`). Here, zero is a limit.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hugepage_limits: BTreeMap<String, u64>,
    /// Raw v2 files, written last. Rejected on v1.
    pub unified: BTreeMap<String, String>,
}

/// CRI's LinuxContainerSecurityContext.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSecurityContext {
    /// Capabilities added to and dropped from the default set; `ALL` is understood.
    pub capabilities: Capability,
    /// All capabilities, all devices, no masks, no seccomp.
    pub privileged: bool,
    /// Namespaces (pid can differ per container).
    pub namespace_options: NamespaceOption,
    /// Numeric user; takes precedence over `run_as_username`.
    pub run_as_user: Option<i64>,
    /// Numeric group.
    pub run_as_group: Option<i64>,
    /// User name, looked up in the image.
    pub run_as_username: String,
    /// Read-only root filesystem.
    pub readonly_rootfs: bool,
    /// supplementalGroups and fsGroup.
    pub supplemental_groups: Vec<i64>,
    /// Whether the user's groups in the image's `/etc/group` are added.
    pub supplemental_groups_policy: SupplementalGroupsPolicy,
    /// The inverse of `allowPrivilegeEscalation`.
    pub no_new_privs: bool,
    /// `/proc` paths hidden; empty with `Unmasked` or privileged. `None`: the default list.
    pub masked_paths: Option<Vec<String>>,
    /// `/proc` paths made read-only. `None`: the default list.
    pub readonly_paths: Option<Vec<String>>,
    /// seccomp.
    pub seccomp: SecurityProfile,
    /// The AppArmor profile, if the pod sets one. The path of a `Localhost` profile is its name.
    pub apparmor: Option<SecurityProfile>,
    /// The SELinux options, if the pod sets any.
    pub selinux_options: Option<SeLinuxOption>,
}

/// CRI's SupplementalGroupsPolicy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SupplementalGroupsPolicy {
    /// The image's groups and the pod's.
    #[default]
    Merge,
    /// The pod's only.
    Strict,
}

/// CRI's Capability.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capability {
    /// With or without `CAP_`.
    pub add_capabilities: Vec<String>,
    /// With or without `CAP_`.
    pub drop_capabilities: Vec<String>,
}

/// CRI's SecurityProfile.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityProfile {
    /// No filter.
    #[default]
    Unconfined,
    /// The runtime's own profile.
    RuntimeDefault,
    /// A profile file on the node.
    Localhost(PathBuf),
}

/// CRI's ContainerState.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerState {
    /// Created, not started.
    Created,
    /// Running.
    Running,
    /// Finished; exit code and time are set.
    Exited,
    /// The state is unknown because the shim died without leaving a record.
    Unknown,
}

/// CRI's Container (the list entry).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// Container id.
    pub id: String,
    /// Its sandbox.
    pub pod_sandbox_id: String,
    /// Identity.
    pub metadata: ContainerMetadata,
    /// The requested image.
    pub image: ImageSpec,
    /// Image reference by digest, else id.
    pub image_ref: String,
    /// State.
    pub state: ContainerState,
    /// Unix nanoseconds.
    pub created_at: i64,
    /// Labels from the config.
    pub labels: BTreeMap<String, String>,
    /// Annotations from the config.
    pub annotations: BTreeMap<String, String>,
}

/// CRI's ContainerStatus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStatus {
    /// Container id.
    pub id: String,
    /// Its sandbox.
    pub pod_sandbox_id: String,
    /// Identity.
    pub metadata: ContainerMetadata,
    /// State.
    pub state: ContainerState,
    /// Unix nanoseconds.
    pub created_at: i64,
    /// Unix nanoseconds.
    pub started_at: i64,
    /// Unix nanoseconds.
    pub finished_at: i64,
    /// 128 + signal when killed by one; 128 with reason StartError; 255 when unknown.
    pub exit_code: i32,
    /// The requested image.
    pub image: ImageSpec,
    /// Image reference by digest, else id (for `imageID`).
    pub image_ref: String,
    /// Image id.
    pub image_id: String,
    /// `Completed`, `Error`, `OOMKilled`, `StartError`, `ContainerStatusUnknown`; empty while not exited.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
    /// Labels from the config.
    pub labels: BTreeMap<String, String>,
    /// Annotations from the config.
    pub annotations: BTreeMap<String, String>,
    /// Mounts from the config.
    pub mounts: Vec<Mount>,
    /// Absolute path of the log file; empty when none.
    pub log_path: PathBuf,
    /// Limits as last set.
    pub resources: LinuxContainerResources,
    /// uid, gid and groups of its first process.
    pub user: Option<ContainerUser>,
    /// Process id of the main process on the node while it runs, else 0.
    pub pid: i32,
    /// Stop signal in effect, such as `SIGTERM`.
    pub stop_signal: String,
}

/// CRI's LinuxContainerUser.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerUser {
    /// uid.
    pub uid: i64,
    /// Primary gid.
    pub gid: i64,
    /// Supplementary gids, the primary included.
    pub supplemental_groups: Vec<i64>,
}

/// CRI's ContainerFilter: fields are ANDed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerFilter {
    /// Exact id.
    pub id: Option<String>,
    /// State.
    pub state: Option<ContainerState>,
    /// Sandbox.
    pub pod_sandbox_id: Option<String>,
    /// Labels that must all match.
    pub label_selector: BTreeMap<String, String>,
}
