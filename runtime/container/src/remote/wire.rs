//! The messages of `runtime.v1`, with the fields that the driver uses.

orlop_grpc::messages! {
    /// Any message that consists only of an ID, a URL or a name.
    Text { text: String = 1 }
    /// Any message that consists only of a number or a state.
    Number { value: i64 = 1 }

    VersionResponse { version: String = 1, runtime_name: String = 2, runtime_version: String = 3, runtime_api_version: String = 4 }
    StatusRequest { verbose: bool = 1 }
    StatusResponse {
        status: Option<RuntimeStatus> = 1, info: Map = 2, runtime_handlers: Vec<RuntimeHandler> = 3,
        features: Option<RuntimeFeatures> = 4,
    }
    RuntimeStatus { conditions: Vec<RuntimeCondition> = 1 }
    RuntimeCondition { kind: String = 1, status: bool = 2, reason: String = 3, message: String = 4 }
    RuntimeHandler { name: String = 1, features: Option<RuntimeHandlerFeatures> = 2 }
    RuntimeHandlerFeatures { recursive_read_only_mounts: bool = 1, user_namespaces: bool = 2 }
    RuntimeFeatures { supplemental_groups_policy: bool = 1 }
    RuntimeConfigResponse { cgroup_driver: Option<Number> = 1 }

    RunPodSandboxRequest { config: Option<PodSandboxConfig> = 1, runtime_handler: String = 2 }
    PodSandboxConfig {
        metadata: Option<PodSandboxMetadata> = 1, hostname: String = 2, log_directory: String = 3,
        dns_config: Option<DnsConfig> = 4, port_mappings: Vec<PortMapping> = 5, labels: Map = 6,
        annotations: Map = 7, linux: Option<LinuxPodSandboxConfig> = 8,
    }
    PodSandboxMetadata { name: String = 1, uid: String = 2, namespace: String = 3, attempt: u32 = 4 }
    DnsConfig { servers: Vec<String> = 1, searches: Vec<String> = 2, options: Vec<String> = 3 }
    PortMapping { protocol: i32 = 1, container_port: i32 = 2, host_port: i32 = 3, host_ip: String = 4 }
    LinuxPodSandboxConfig {
        cgroup_parent: String = 1, security_context: Option<SandboxSecurityContext> = 2, sysctls: Map = 3,
        resources: Option<Resources> = 5,
    }
    SandboxSecurityContext {
        namespace_options: Option<NamespaceOption> = 1, selinux_options: Option<SeLinuxOption> = 2,
        privileged: bool = 6,
    }
    NamespaceOption {
        network: i32 = 1, pid: i32 = 2, ipc: i32 = 3, target_id: String = 4,
        userns_options: Option<UserNamespace> = 5,
    }
    UserNamespace { uids: Vec<IdMapping> = 2, gids: Vec<IdMapping> = 3 }
    IdMapping { host_id: u32 = 1, length: u32 = 3 }
    SeLinuxOption { user: String = 1, role: String = 2, kind: String = 3, level: String = 4 }
    Resources {
        cpu_period: u64 = 1, cpu_quota: i64 = 2, cpu_shares: u64 = 3, memory_limit_in_bytes: i64 = 4,
        oom_score_adj: i32 = 5, cpuset_cpus: String = 6, cpuset_mems: String = 7, unified: Map = 9,
        memory_swap_limit_in_bytes: i64 = 10, hugepage_limits: Vec<HugepageLimit> = 8,
    }
    HugepageLimit { page_size: String = 1, limit: u64 = 2 }
    PodSandboxStatusResponse { status: Option<PodSandboxStatus> = 1 }
    PodSandboxStatus {
        id: String = 1, metadata: Option<PodSandboxMetadata> = 2, state: i32 = 3, created_at: i64 = 4,
        network: Option<NetworkStatus> = 5, labels: Map = 7, annotations: Map = 8,
    }
    NetworkStatus { ip: String = 1, additional_ips: Vec<Text> = 2 }
    ListPodSandboxRequest { filter: Option<PodSandboxFilter> = 1 }
    PodSandboxFilter { id: String = 1, state: Option<Number> = 2, label_selector: Map = 3 }
    ListPodSandboxResponse { items: Vec<PodSandbox> = 1 }
    PodSandbox {
        id: String = 1, metadata: Option<PodSandboxMetadata> = 2, state: i32 = 3, created_at: i64 = 4,
        labels: Map = 5, annotations: Map = 6,
    }

    CreateContainerRequest {
        pod_sandbox_id: String = 1, config: Option<ContainerConfig> = 2,
        sandbox_config: Option<PodSandboxConfig> = 3,
    }
    ContainerConfig {
        metadata: Option<ContainerMetadata> = 1, image: Option<ImageSpec> = 2, command: Vec<String> = 3,
        args: Vec<String> = 4, working_dir: String = 5, envs: Vec<KeyValue> = 6, mounts: Vec<Mount> = 7,
        devices: Vec<Device> = 8, labels: Map = 9, annotations: Map = 10, log_path: String = 11,
        stdin: bool = 12, stdin_once: bool = 13, tty: bool = 14, linux: Option<LinuxContainerConfig> = 15,
        cdi_devices: Vec<Text> = 17,
    }
    ContainerMetadata { name: String = 1, attempt: u32 = 2 }
    KeyValue { key: String = 1, value: String = 2 }
    Mount {
        container_path: String = 1, host_path: String = 2, readonly: bool = 3, selinux_relabel: bool = 4,
        propagation: i32 = 5, uid_mappings: Vec<IdMapping> = 6, gid_mappings: Vec<IdMapping> = 7,
        recursive_read_only: bool = 8, image: Option<ImageSpec> = 9, image_sub_path: String = 10,
    }
    Device { container_path: String = 1, host_path: String = 2, permissions: String = 3 }
    LinuxContainerConfig { resources: Option<Resources> = 1, security_context: Option<SecurityContext> = 2 }
    SecurityContext {
        capabilities: Option<Capability> = 1, privileged: bool = 2,
        namespace_options: Option<NamespaceOption> = 3, selinux_options: Option<SeLinuxOption> = 4,
        run_as_user: Option<Number> = 5, run_as_username: String = 6, readonly_rootfs: bool = 7,
        supplemental_groups: Vec<i64> = 8, no_new_privs: bool = 11, run_as_group: Option<Number> = 12,
        masked_paths: Vec<String> = 13, readonly_paths: Vec<String> = 14, seccomp: Option<SecurityProfile> = 15,
        apparmor: Option<SecurityProfile> = 16, supplemental_groups_policy: i32 = 17,
    }
    Capability { add_capabilities: Vec<String> = 1, drop_capabilities: Vec<String> = 2 }
    SecurityProfile { profile_type: i32 = 1, localhost_ref: String = 2 }
    StopContainerRequest { container_id: String = 1, timeout: u64 = 2 }
    UpdateContainerResourcesRequest { container_id: String = 1, linux: Option<Resources> = 2 }
    ListContainersRequest { filter: Option<ContainerFilter> = 1 }
    ContainerFilter { id: String = 1, state: Option<Number> = 2, pod_sandbox_id: String = 3, label_selector: Map = 4 }
    ListContainersResponse { containers: Vec<Container> = 1 }
    Container {
        id: String = 1, pod_sandbox_id: String = 2, metadata: Option<ContainerMetadata> = 3,
        image: Option<ImageSpec> = 4, image_ref: String = 5, state: i32 = 6, created_at: i64 = 7,
        labels: Map = 8, annotations: Map = 9,
    }
    /// A list of sandboxes or containers, of which only the IDs are read.
    Ids { items: Vec<Text> = 1 }
    ContainerStatusResponse { status: Option<ContainerStatus> = 1 }
    ContainerStatus {
        id: String = 1, metadata: Option<ContainerMetadata> = 2, state: i32 = 3, created_at: i64 = 4,
        started_at: i64 = 5, finished_at: i64 = 6, exit_code: i32 = 7, image_ref: String = 9,
        reason: String = 10, message: String = 11, labels: Map = 12, annotations: Map = 13,
        log_path: String = 15, user: Option<ContainerUser> = 18,
    }
    ContainerUser { linux: Option<LinuxContainerUser> = 1 }
    LinuxContainerUser { uid: i64 = 1, gid: i64 = 2, supplemental_groups: Vec<i64> = 3 }

    ExecSyncRequest { container_id: String = 1, cmd: Vec<String> = 2, timeout: u64 = 3 }
    ExecSyncResponse { stdout: Vec<u8> = 1, stderr: Vec<u8> = 2, exit_code: i32 = 3 }
    ExecRequest {
        container_id: String = 1, cmd: Vec<String> = 2, tty: bool = 3, stdin: bool = 4, stdout: bool = 5,
        stderr: bool = 6,
    }
    AttachRequest { container_id: String = 1, stdin: bool = 2, tty: bool = 3, stdout: bool = 4, stderr: bool = 5 }

    ListContainerStatsRequest { filter: Option<ContainerStatsFilter> = 1 }
    ContainerStatsFilter { id: String = 1, pod_sandbox_id: String = 2, label_selector: Map = 3 }
    ListContainerStatsResponse { stats: Vec<ContainerStats> = 1 }
    ContainerStats {
        attributes: Option<ContainerAttributes> = 1, cpu: Option<Reading> = 2, memory: Option<Reading> = 3,
        writable_layer: Option<FilesystemUsage> = 4,
    }
    ContainerAttributes { id: String = 1, metadata: Option<ContainerMetadata> = 2, labels: Map = 3, annotations: Map = 4 }
    /// A sample of CPU time or of the working set.
    Reading { timestamp: i64 = 1, amount: Option<Number> = 2 }
    FilesystemUsage {
        timestamp: i64 = 1, mountpoint: Option<Text> = 2, used_bytes: Option<Number> = 3,
        inodes_used: Option<Number> = 4,
    }

    ImageSpec { image: String = 1, annotations: Map = 2, user_specified_image: String = 18 }
    /// A request to pull an image or, without `auth`, to inspect or remove it.
    ImageRequest { image: Option<ImageSpec> = 1, auth: Option<AuthConfig> = 2 }
    AuthConfig {
        username: String = 1, password: String = 2, auth: String = 3, identity_token: String = 5,
        registry_token: String = 6,
    }
    /// All images, or the requested one.
    Images { images: Vec<Image> = 1 }
    Image {
        id: String = 1, repo_tags: Vec<String> = 2, repo_digests: Vec<String> = 3, size: u64 = 4,
        uid: Option<Number> = 5, username: String = 6, pinned: bool = 8,
    }
    ImageFsInfoResponse { image_filesystems: Vec<FilesystemUsage> = 1, container_filesystems: Vec<FilesystemUsage> = 2 }
}
