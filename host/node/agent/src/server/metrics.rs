//! `/metrics`: the agent's own metrics, under the kubelet's names.

use super::Server;

use crate::pod::handle::PodSnapshot;
use crate::volumes::space;
use axum::extract::State;
use orlop_telemetry::metrics::{Exposition, Server as Which, Snapshot};

pub(super) async fn metrics(State(server): State<Server>) -> String {
    let all: Vec<PodSnapshot> = server.registry.all().iter().map(|h| h.published()).collect();
    let (mut out, mut seen) = (Exposition::default(), std::collections::HashSet::new());
    for (pod, claims) in all.iter().zip(futures::future::join_all(all.iter().map(space::of_claims)).await) {
        for claim in claims {
            let namespace = pod.pod.metadata.namespace.as_deref().unwrap_or_default();
            if seen.insert((namespace, claim.claim.clone())) {
                let labels = [("namespace", namespace), ("persistentvolumeclaim", &claim.claim)];
                let stats = super::stats::filesystem(&claim.space);
                for (name, value) in [
                    ("kubelet_volume_stats_available_bytes", stats.available_bytes as f64),
                    ("kubelet_volume_stats_capacity_bytes", stats.capacity_bytes as f64),
                    ("kubelet_volume_stats_used_bytes", stats.used_bytes as f64),
                    ("kubelet_volume_stats_inodes_free", stats.inodes_free as f64),
                    ("kubelet_volume_stats_inodes", stats.inodes as f64),
                    ("kubelet_volume_stats_inodes_used", stats.inodes_used as f64),
                ] {
                    out.gauge(name, "", &labels, value);
                }
            }
        }
    }
    crate::volumes::metrics::add(&mut out, &all);
    for (signal, count) in server.evictions.lock().iter() {
        out.counter("kubelet_evictions", "", &[("eviction_signal", signal)], *count);
    }
    let more = server.config.server.as_ref().map(|own| (own.metrics)()).unwrap_or_default();
    text(&server.config.node_name, &all) + &out.text() + &more + &Snapshot::take().text(Which::Node)
}

pub(super) async fn probes(State(server): State<Server>) -> String {
    let mut out = Exposition::default();
    for handle in server.registry.all() {
        let published = handle.published();
        // Skip terminating pods: a successor may have the same name, and thus the same labels.
        if !published.is_finished && !handle.is_terminating() {
            handle.probes.lock().add(&mut out, &published.pod, &handle.uid);
        }
    }
    out.text()
}

fn text(node: &str, pods: &[PodSnapshot]) -> String {
    let sandboxes = pods.iter().filter(|p| p.sandbox_id.is_some()).count();
    let containers = |running: bool| {
        let current = pods.iter().flat_map(|p| &p.containers).filter_map(|c| c.current.as_ref());
        current.filter(|(_, _, runs)| *runs == running).count()
    };
    let mut out = Exposition::default();
    out.gauge("kubelet_node_name", "", &[("node", node)], 1);
    out.gauge("kubelet_running_pods", "", &[], sandboxes);
    for (state, runs) in [("exited", false), ("running", true)] {
        out.gauge("kubelet_running_containers", "", &[("container_state", state)], containers(runs));
    }
    out.text()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::handle::ContainerSnapshot;

    #[test]
    fn pods_and_containers_are_counted() {
        let container = |runs| ContainerSnapshot {
            name: "c".to_owned(),
            tty: false,
            current: Some(("id".into(), 0, runs)),
            previous: None,
        };
        let runs = PodSnapshot {
            sandbox_id: Some("s".into()),
            containers: vec![container(true), container(false), container(true)],
            ..PodSnapshot::default()
        };
        let text = text("n", &[runs, PodSnapshot::default()]);
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            samples,
            [
                "kubelet_node_name{node=\"n\"} 1",
                "kubelet_running_containers{container_state=\"exited\"} 1",
                "kubelet_running_containers{container_state=\"running\"} 2",
                "kubelet_running_pods 1",
            ]
        );
    }
}
