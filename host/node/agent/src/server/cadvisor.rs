//! `/metrics/cadvisor`: resource usage with cAdvisor's metric names and labels.
//!
//! Dashboards distinguish a pod from its containers by its empty `container` and `image` labels. The host has the `id`
//! `/`.

use super::Server;
use super::routes::ErrorResponse;
use crate::pod::ephemeral::all_containers;
use crate::pod::handle::PodSnapshot;
use crate::pod::model::spec_of;
use crate::{host_facts, qos};
use axum::extract::State;
use orlop_container::cri::{
    ContainerStats, CpuUsage, LinuxContainerResources, MemoryUsage, NetworkInterfaceUsage, PodSandboxMetadata,
};
use orlop_telemetry::metrics::{Exposition, Labels};

pub(super) async fn metrics(State(server): State<Server>) -> Result<String, ErrorResponse> {
    let mut out = Exposition::default();
    let capacity = host_facts::capacity(server.config.nodefs());
    out.gauge("machine_cpu_cores", "", &[], capacity.cpu_millis / 1000);
    out.gauge("machine_memory_bytes", "", &[], capacity.memory);
    let host = [("id", "/")];
    usage(&mut out, &host, host_facts::cpu_usage(), host_facts::memory_usage());
    network(&mut out, &host, &orlop_container::usage::network_of("self"));
    for stats in super::stats::usage(&server).await? {
        let m = &stats.metadata;
        let Some(published) = server.registry.get(&m.uid).map(|pod| pod.published()) else { continue };
        let pod = &published.pod;
        let cgroup = qos::cgroup_parent(&server.config.cgroup_root, pod, &m.uid);
        let pod_labels = series_labels(&cgroup, m, "", "", "");
        usage(&mut out, &pod_labels, stats.cpu, stats.memory);
        if let Some(since) = published.status.as_ref().and_then(|status| status.start_time.as_ref()) {
            out.gauge("container_start_time_seconds", "", &pod_labels, since.0.as_second());
        }
        let cgroup_of = |id: &str| format!("{cgroup}/{id}");
        for (container, id) in
            oom_killed(&published).filter(|(_, id)| stats.containers.iter().all(|c| c.id != *id))
        {
            let spec = all_containers(spec_of(pod)).find(|spec| spec.name == container);
            let image = spec.and_then(|spec| spec.image.clone()).unwrap_or_default();
            out.counter(
                "container_oom_events_total",
                "",
                &series_labels(&cgroup_of(id), m, container, &image, id),
                1,
            );
        }
        // The network belongs to the sandbox, whose `image` label is not empty upstream.
        network(&mut out, &series_labels(&cgroup_of(&stats.id), m, "", "sandbox", &stats.id), &stats.network);
        for c in &stats.containers {
            let Some(spec) = all_containers(spec_of(pod)).find(|spec| spec.name == c.metadata.name) else {
                continue;
            };
            let limits = crate::container::config::resources(spec_of(pod), &spec, server.memory_capacity);
            let cgroup = cgroup_of(&c.id);
            let of = series_labels(&cgroup, m, &spec.name, spec.image.as_deref().unwrap_or_default(), &c.id);
            container(&mut out, &of, c, &limits);
            if let Some(since) = published.started_at(&c.id) {
                out.gauge("container_start_time_seconds", "", &of, since.as_second());
            }
        }
    }
    Ok(out.text())
}

/// Returns the labels of a pod's or container's series. `name` is the ID in the runtime.
fn series_labels<'a>(
    cgroup: &'a str,
    pod: &'a PodSandboxMetadata,
    container: &'a str,
    image: &'a str,
    name: &'a str,
) -> [(&'a str, &'a str); 6] {
    [
        ("container", container),
        ("id", cgroup.trim_end_matches('/')),
        ("image", image),
        ("name", name),
        ("namespace", &pod.namespace),
        ("pod", &pod.name),
    ]
}

/// Returns the names and IDs of OOM-killed containers. Their cgroups are gone, but alerts must see the kill.
fn oom_killed(pod: &PodSnapshot) -> impl Iterator<Item = (&str, &str)> {
    pod.container_statuses().flat_map(|status| {
        let ends =
            status.state.iter().chain(&status.last_state).filter_map(|state| state.terminated.as_ref());
        ends.filter(|end| end.reason.as_deref() == Some("OOMKilled"))
            .filter_map(|end| Some((status.name.as_str(), end.container_id.as_ref()?.rsplit("://").next()?)))
    })
}

fn usage(out: &mut Exposition, of: Labels<'_>, cpu: CpuUsage, memory: MemoryUsage) {
    out.counter(
        "container_cpu_usage_seconds_total",
        "",
        &[&[("cpu", "total")], of].concat(),
        cpu.usage_core_nano_seconds as f64 / 1e9,
    );
    for (name, nanos) in [
        ("container_cpu_user_seconds_total", cpu.user_nano_seconds),
        ("container_cpu_system_seconds_total", cpu.system_nano_seconds),
    ] {
        if let Some(nanos) = nanos {
            out.counter(name, "", of, nanos as f64 / 1e9);
        }
    }
    if let Some(kills) = memory.oom_kills {
        out.counter("container_oom_events_total", "", of, kills);
    }
    out.gauge("container_last_seen", "", of, cpu.timestamp / 1_000_000_000);
    out.gauge("container_memory_usage_bytes", "", of, memory.usage_bytes);
    out.gauge("container_memory_working_set_bytes", "", of, memory.working_set_bytes);
    out.gauge("container_memory_rss", "", of, memory.rss_bytes);
    out.gauge("container_memory_cache", "", of, memory.cache_bytes);
    out.gauge("container_memory_swap", "", of, memory.swap_bytes);
}

fn container(out: &mut Exposition, of: Labels<'_>, c: &ContainerStats, limits: &LinuxContainerResources) {
    usage(out, of, c.cpu, c.memory);
    out.gauge("container_threads", "", of, c.pids);
    out.gauge("container_spec_cpu_shares", "", of, limits.cpu_shares);
    out.gauge("container_spec_cpu_period", "", of, qos::CPU_PERIOD);
    out.gauge("container_spec_memory_limit_bytes", "", of, limits.memory_limit_in_bytes);
    if limits.cpu_quota > 0 {
        out.gauge("container_spec_cpu_quota", "", of, limits.cpu_quota);
        out.counter("container_cpu_cfs_periods_total", "", of, c.cpu.periods);
        out.counter("container_cpu_cfs_throttled_periods_total", "", of, c.cpu.throttled_periods);
        out.counter(
            "container_cpu_cfs_throttled_seconds_total",
            "",
            of,
            c.cpu.throttled_nano_seconds as f64 / 1e9,
        );
    }
    if let Some(layer) = &c.writable_layer {
        out.gauge("container_fs_usage_bytes", "", of, layer.used_bytes);
    }
    for disk in &c.io {
        let of = [&[("device", disk.device.as_str())], of].concat();
        out.counter("container_fs_reads_bytes_total", "", &of, disk.read_bytes);
        out.counter("container_fs_writes_bytes_total", "", &of, disk.write_bytes);
        out.counter("container_fs_reads_total", "", &of, disk.reads);
        out.counter("container_fs_writes_total", "", &of, disk.writes);
    }
}

fn network(out: &mut Exposition, of: Labels<'_>, interfaces: &[NetworkInterfaceUsage]) {
    for n in interfaces {
        let of = [&[("interface", n.name.as_str())], of].concat();
        out.counter("container_network_receive_bytes_total", "", &of, n.rx_bytes);
        out.counter("container_network_receive_packets_total", "", &of, n.rx_packets);
        out.counter("container_network_receive_packets_dropped_total", "", &of, n.rx_dropped);
        out.counter("container_network_receive_errors_total", "", &of, n.rx_errors);
        out.counter("container_network_transmit_bytes_total", "", &of, n.tx_bytes);
        out.counter("container_network_transmit_packets_total", "", &of, n.tx_packets);
        out.counter("container_network_transmit_packets_dropped_total", "", &of, n.tx_dropped);
        out.counter("container_network_transmit_errors_total", "", &of, n.tx_errors);
    }
}
