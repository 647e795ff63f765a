//! Converts sandboxes and containers to CRI messages. The variants of our enums are in CRI's order.

use super::wire::{self, Number, Text};
use crate::cri::*;
use crate::spec::{MASKED_PATHS, READONLY_PATHS};
use std::path::Path;

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn mappings(users: Option<u32>) -> Vec<wire::IdMapping> {
    users.map(|host_id| wire::IdMapping { host_id, length: USERS }).into_iter().collect()
}

fn namespaces(
    NamespaceOption { network, pid, ipc, target_id, users }: NamespaceOption,
) -> wire::NamespaceOption {
    let userns_options = users.map(|_| wire::UserNamespace { uids: mappings(users), gids: mappings(users) });
    wire::NamespaceOption {
        network: network as i32,
        pid: pid as i32,
        ipc: ipc as i32,
        target_id,
        userns_options,
    }
}

fn selinux(SeLinuxOption { user, role, r#type: kind, level }: SeLinuxOption) -> wire::SeLinuxOption {
    wire::SeLinuxOption { user, role, kind, level }
}

fn profile(profile: SecurityProfile) -> wire::SecurityProfile {
    let (profile_type, localhost_ref) = match profile {
        SecurityProfile::RuntimeDefault => (0, String::new()),
        SecurityProfile::Unconfined => (1, String::new()),
        SecurityProfile::Localhost(path) => (2, text(&path)),
    };
    wire::SecurityProfile { profile_type, localhost_ref }
}

pub(super) fn image(ImageSpec { image, user_specified_image, annotations }: ImageSpec) -> wire::ImageSpec {
    wire::ImageSpec { image, annotations, user_specified_image }
}

pub(super) fn resources(r: LinuxContainerResources) -> wire::Resources {
    wire::Resources {
        memory_swap_limit_in_bytes: crate::cgroups::memory_and_swap(&r),
        cpu_period: r.cpu_period,
        cpu_quota: r.cpu_quota,
        cpu_shares: r.cpu_shares,
        memory_limit_in_bytes: r.memory_limit_in_bytes,
        oom_score_adj: r.oom_score_adj,
        cpuset_cpus: r.cpuset_cpus,
        cpuset_mems: r.cpuset_mems,
        unified: r.unified,
        hugepage_limits: r
            .hugepage_limits
            .into_iter()
            .map(|(page_size, limit)| wire::HugepageLimit { page_size, limit })
            .collect(),
    }
}

pub(super) fn sandbox(c: PodSandboxConfig, cgroup_parent: String) -> wire::PodSandboxConfig {
    let PodSandboxMetadata { name, uid, namespace, attempt } = c.metadata;
    let port = |p: PortMapping| wire::PortMapping {
        protocol: p.protocol as i32,
        container_port: p.container_port.into(),
        host_port: p.host_port.into(),
        host_ip: p.host_ip.map(|ip| ip.to_string()).unwrap_or_default(),
    };
    let security_context = Some(wire::SandboxSecurityContext {
        namespace_options: Some(namespaces(c.security_context.namespace_options)),
        selinux_options: c.security_context.selinux_options.map(selinux),
        privileged: c.security_context.privileged,
    });
    wire::PodSandboxConfig {
        metadata: Some(wire::PodSandboxMetadata { name, uid, namespace, attempt }),
        hostname: c.hostname,
        log_directory: text(&c.log_directory),
        dns_config: c.dns_config.map(|DnsConfig { servers, searches, options }| wire::DnsConfig {
            servers,
            searches,
            options,
        }),
        port_mappings: c.port_mappings.into_iter().map(port).collect(),
        labels: c.labels,
        annotations: c.annotations,
        linux: Some(wire::LinuxPodSandboxConfig {
            cgroup_parent,
            security_context,
            sysctls: c.sysctls,
            resources: Some(resources(c.resources)),
        }),
    }
}

fn security(s: ContainerSecurityContext) -> wire::SecurityContext {
    let Capability { add_capabilities, drop_capabilities } = s.capabilities;
    // The runtime adds the `CAP_` prefix itself, and silently ignores unknown names.
    let bare = |names: Vec<String>| {
        names.iter().map(|name| name.to_uppercase().trim_start_matches("CAP_").to_owned()).collect()
    };
    wire::SecurityContext {
        capabilities: Some(wire::Capability {
            add_capabilities: bare(add_capabilities),
            drop_capabilities: bare(drop_capabilities),
        }),
        privileged: s.privileged,
        namespace_options: Some(namespaces(s.namespace_options)),
        selinux_options: s.selinux_options.map(selinux),
        run_as_user: s.run_as_user.map(|value| Number { value }),
        run_as_username: s.run_as_username,
        readonly_rootfs: s.readonly_rootfs,
        supplemental_groups: s.supplemental_groups,
        no_new_privs: s.no_new_privs,
        run_as_group: s.run_as_group.map(|value| Number { value }),
        masked_paths: s.masked_paths.unwrap_or_else(|| MASKED_PATHS.map(str::to_owned).into()),
        readonly_paths: s.readonly_paths.unwrap_or_else(|| READONLY_PATHS.map(str::to_owned).into()),
        seccomp: Some(profile(s.seccomp)),
        apparmor: s.apparmor.map(profile),
        supplemental_groups_policy: s.supplemental_groups_policy as i32,
    }
}

pub(super) fn container(c: ContainerConfig) -> wire::ContainerConfig {
    let users = c.security_context.namespace_options.users;
    let mount = |m: Mount| wire::Mount {
        container_path: m.container_path,
        host_path: text(&m.host_path),
        readonly: m.readonly,
        selinux_relabel: m.selinux_relabel,
        propagation: m.propagation as i32,
        uid_mappings: mappings(users),
        gid_mappings: mappings(users),
        recursive_read_only: m.recursive_read_only,
        image: m.image.map(image),
        image_sub_path: m.image_sub_path,
    };
    let device = |d: Device| wire::Device {
        container_path: d.container_path,
        host_path: text(&d.host_path),
        permissions: d.permissions,
    };
    wire::ContainerConfig {
        metadata: Some(wire::ContainerMetadata { name: c.metadata.name, attempt: c.metadata.attempt }),
        image: Some(image(c.image)),
        command: c.command,
        args: c.args,
        working_dir: c.working_dir,
        envs: c.envs.into_iter().map(|KeyValue { key, value }| wire::KeyValue { key, value }).collect(),
        mounts: c.mounts.into_iter().map(mount).collect(),
        devices: c.devices.into_iter().map(device).collect(),
        labels: c.labels,
        annotations: c.annotations,
        log_path: c.log_path,
        stdin: c.stdin,
        stdin_once: c.stdin_once,
        tty: c.tty,
        linux: Some(wire::LinuxContainerConfig {
            resources: Some(resources(c.resources)),
            security_context: Some(security(c.security_context)),
        }),
        cdi_devices: c.cdi_devices.into_iter().map(|text| Text { text }).collect(),
    }
}
