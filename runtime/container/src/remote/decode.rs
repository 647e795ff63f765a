//! Converts the runtime's responses to our types.

use super::{CONFIG, IMAGE, IMAGE_ID, SANDBOX, wire};
use crate::cri::*;
use orlop_grpc::Map;

pub(super) fn annotation(annotations: &Map, name: &str) -> String {
    annotations.get(name).cloned().unwrap_or_default()
}

pub(super) fn amount(number: Option<wire::Number>) -> u64 {
    number.map_or(0, |number| number.value.cast_unsigned())
}

fn pod(metadata: Option<wire::PodSandboxMetadata>) -> PodSandboxMetadata {
    let wire::PodSandboxMetadata { name, uid, namespace, attempt } = metadata.unwrap_or_default();
    PodSandboxMetadata { name, uid, namespace, attempt }
}

pub(super) fn metadata(metadata: Option<wire::ContainerMetadata>) -> ContainerMetadata {
    let wire::ContainerMetadata { name, attempt } = metadata.unwrap_or_default();
    ContainerMetadata { name, attempt }
}

const fn readiness(state: i32) -> PodSandboxState {
    if state == 0 { PodSandboxState::Ready } else { PodSandboxState::NotReady }
}

const fn state(state: i32) -> ContainerState {
    match state {
        0 => ContainerState::Created,
        1 => ContainerState::Running,
        2 => ContainerState::Exited,
        _ => ContainerState::Unknown,
    }
}

fn image(annotations: &Map) -> ImageSpec {
    ImageSpec { image: annotation(annotations, IMAGE_ID), ..ImageSpec::new(annotation(annotations, IMAGE)) }
}

pub(super) fn sandbox(s: wire::PodSandbox) -> PodSandbox {
    PodSandbox {
        id: s.id,
        metadata: pod(s.metadata),
        state: readiness(s.state),
        created_at: s.created_at,
        labels: s.labels,
        annotations: s.annotations,
    }
}

pub(super) fn sandbox_status(s: wire::PodSandboxStatus) -> PodSandboxStatus {
    let config: PodSandboxConfig =
        serde_json::from_str(&annotation(&s.annotations, CONFIG)).unwrap_or_default();
    let namespace_options = config.security_context.namespace_options;
    let network = s.network.filter(|_| namespace_options.network == NamespaceMode::Pod).unwrap_or_default();
    let ips = std::iter::once(&network.ip).chain(network.additional_ips.iter().map(|ip| &ip.text));
    PodSandboxStatus {
        id: s.id,
        metadata: pod(s.metadata),
        state: readiness(s.state),
        created_at: s.created_at,
        ips: ips.filter_map(|ip| ip.parse().ok()).collect(),
        namespace_options,
        labels: s.labels,
        annotations: s.annotations,
        netns_path: None,
    }
}

pub(super) fn container(c: wire::Container) -> Container {
    Container {
        id: c.id,
        pod_sandbox_id: c.pod_sandbox_id,
        metadata: metadata(c.metadata),
        image: image(&c.annotations),
        image_ref: c.image_ref,
        state: state(c.state),
        created_at: c.created_at,
        labels: c.labels,
        annotations: c.annotations,
    }
}

/// Omits mounts, limits, PID and stop signal, which the node does not need.
pub(super) fn container_status(c: wire::ContainerStatus) -> ContainerStatus {
    let user = |wire::LinuxContainerUser { uid, gid, supplemental_groups }| ContainerUser {
        uid,
        gid,
        supplemental_groups,
    };
    ContainerStatus {
        id: c.id,
        pod_sandbox_id: annotation(&c.annotations, SANDBOX),
        metadata: metadata(c.metadata),
        state: state(c.state),
        created_at: c.created_at,
        started_at: c.started_at,
        finished_at: c.finished_at,
        exit_code: c.exit_code,
        image: image(&c.annotations),
        image_ref: c.image_ref,
        image_id: annotation(&c.annotations, IMAGE_ID),
        reason: c.reason,
        message: c.message,
        labels: c.labels,
        annotations: c.annotations,
        log_path: c.log_path.into(),
        user: c.user.and_then(|user| user.linux).map(user),
        mounts: Vec::new(),
        resources: LinuxContainerResources::default(),
        pid: 0,
        stop_signal: String::new(),
    }
}

pub(super) fn filesystem(f: wire::FilesystemUsage) -> FilesystemUsage {
    FilesystemUsage {
        timestamp: f.timestamp,
        mountpoint: f.mountpoint.unwrap_or_default().text.into(),
        used_bytes: amount(f.used_bytes),
        inodes_used: amount(f.inodes_used),
    }
}
