//! `/metrics/cadvisor`: usage under the names and labels that dashboards know.
//!
//! They tell a container from its pod by `container` and `image`, which a pod has empty; the machine has the `id` `/`.

use super::Server;
use super::exposition::{Exposition, labels};
use super::routes::Refusal;
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::pod::worker::Published;
use crate::{host_facts, qos};
use axum::extract::State;
use orlop_container::cri::{
    ContainerStats, CpuUsage, LinuxContainerResources, MemoryUsage, NetworkInterfaceUsage,
};

pub(super) async fn metrics(State(server): State<Server>) -> Result<String, Refusal> {
    let (node, mut out) = (&server.shared, Exposition::default());
    let capacity = host_facts::capacity(node.config.nodefs());
    out.add("machine_cpu_cores", "", capacity.cpu_millis / 1000);
    out.add("machine_memory_bytes", "", capacity.memory);
    let machine = labels(&[("id", "/")]);
    usage(&mut out, &machine, host_facts::cpu_usage(), host_facts::memory_usage());
    network(&mut out, &machine, &orlop_container::usage::network_of("self"));
    for stats in super::stats::usage(&server).await? {
        let m = &stats.metadata;
        let Some(published) = server.registry.get(&m.uid).map(|pod| pod.published()) else { continue };
        let pod = &published.pod;
        let cgroup = qos::cgroup_parent(&node.config.cgroup_root, pod, &m.uid);
        let about = |container: &str, image: &str, name: &str| {
            let id = format!("{cgroup}/{name}");
            labels(&[
                ("container", container),
                ("id", id.trim_end_matches('/')),
                ("image", image),
                ("name", name),
                ("namespace", &m.namespace),
                ("pod", &m.name),
            ])
        };
        usage(&mut out, &about("", "", ""), stats.cpu, stats.memory);
        if let Some(since) = published.status.as_ref().and_then(|status| status.start_time.as_ref()) {
            out.add("container_start_time_seconds", &about("", "", ""), since.0.as_second());
        }
        for (container, id) in
            oom_killed(&published).filter(|(_, id)| stats.containers.iter().all(|c| c.id != *id))
        {
            let spec = all_containers(spec_of(pod)).find(|spec| spec.name == container);
            let image = spec.and_then(|spec| spec.image.clone()).unwrap_or_default();
            out.add("container_oom_events_total", &about(container, &image, id), 1);
        }
        // The network is that of the sandbox, which has an image upstream.
        network(&mut out, &about("", "sandbox", &stats.id), &stats.network);
        for c in &stats.containers {
            let Some(spec) = all_containers(spec_of(pod)).find(|spec| spec.name == c.metadata.name) else {
                continue;
            };
            let limits = crate::container::config::resources(spec_of(pod), &spec, node.memory_capacity);
            let of = about(&spec.name, spec.image.as_deref().unwrap_or_default(), &c.id);
            container(&mut out, &of, c, &limits);
            if let Some(since) = published.started_at(&c.id) {
                out.add("container_start_time_seconds", &of, since.as_second());
            }
        }
    }
    Ok(out.text())
}

/// Names and IDs of the containers that the OOM killer has ended. Their cgroups are gone, but alerts must see the kill.
fn oom_killed(pod: &Published) -> impl Iterator<Item = (&str, &str)> {
    pod.container_statuses().flat_map(|status| {
        let ends =
            status.state.iter().chain(&status.last_state).filter_map(|state| state.terminated.as_ref());
        ends.filter(|end| end.reason.as_deref() == Some("OOMKilled"))
            .filter_map(|end| Some((status.name.as_str(), end.container_id.as_ref()?.rsplit("://").next()?)))
    })
}

fn usage(out: &mut Exposition, of: &str, cpu: CpuUsage, memory: MemoryUsage) {
    out.add(
        "container_cpu_usage_seconds_total",
        &(labels(&[("cpu", "total")]) + of),
        cpu.usage_core_nano_seconds as f64 / 1e9,
    );
    for (name, nanos) in [
        ("container_cpu_user_seconds_total", cpu.user_nano_seconds),
        ("container_cpu_system_seconds_total", cpu.system_nano_seconds),
    ] {
        nanos.into_iter().for_each(|nanos| out.add(name, of, nanos as f64 / 1e9));
    }
    memory.oom_kills.into_iter().for_each(|kills| out.add("container_oom_events_total", of, kills));
    out.add("container_last_seen", of, cpu.timestamp / 1_000_000_000);
    out.add("container_memory_usage_bytes", of, memory.usage_bytes);
    out.add("container_memory_working_set_bytes", of, memory.working_set_bytes);
    out.add("container_memory_rss", of, memory.rss_bytes);
    out.add("container_memory_cache", of, memory.cache_bytes);
    out.add("container_memory_swap", of, memory.swap_bytes);
}

fn container(out: &mut Exposition, of: &str, c: &ContainerStats, limits: &LinuxContainerResources) {
    usage(out, of, c.cpu, c.memory);
    out.add("container_threads", of, c.pids);
    out.add("container_spec_cpu_shares", of, limits.cpu_shares);
    out.add("container_spec_cpu_period", of, qos::CPU_PERIOD);
    out.add("container_spec_memory_limit_bytes", of, limits.memory_limit_in_bytes);
    if limits.cpu_quota > 0 {
        out.add("container_spec_cpu_quota", of, limits.cpu_quota);
        out.add("container_cpu_cfs_periods_total", of, c.cpu.periods);
        out.add("container_cpu_cfs_throttled_periods_total", of, c.cpu.throttled_periods);
        out.add("container_cpu_cfs_throttled_seconds_total", of, c.cpu.throttled_nano_seconds as f64 / 1e9);
    }
    c.writable_layer.iter().for_each(|layer| out.add("container_fs_usage_bytes", of, layer.used_bytes));
    for disk in &c.io {
        let of = labels(&[("device", &disk.device)]) + of;
        out.add("container_fs_reads_bytes_total", &of, disk.read_bytes);
        out.add("container_fs_writes_bytes_total", &of, disk.write_bytes);
        out.add("container_fs_reads_total", &of, disk.reads);
        out.add("container_fs_writes_total", &of, disk.writes);
    }
}

fn network(out: &mut Exposition, of: &str, interfaces: &[NetworkInterfaceUsage]) {
    for n in interfaces {
        let of = labels(&[("interface", &n.name)]) + of;
        out.add("container_network_receive_bytes_total", &of, n.rx_bytes);
        out.add("container_network_receive_packets_total", &of, n.rx_packets);
        out.add("container_network_receive_packets_dropped_total", &of, n.rx_dropped);
        out.add("container_network_receive_errors_total", &of, n.rx_errors);
        out.add("container_network_transmit_bytes_total", &of, n.tx_bytes);
        out.add("container_network_transmit_packets_total", &of, n.tx_packets);
        out.add("container_network_transmit_packets_dropped_total", &of, n.tx_dropped);
        out.add("container_network_transmit_errors_total", &of, n.tx_errors);
    }
}
