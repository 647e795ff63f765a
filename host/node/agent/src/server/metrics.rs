//! `/metrics`: what the agent says of itself, in the kubelet's words.

use super::Server;
use super::exposition::{Exposition, labels};
use crate::pod::worker::Published;
use crate::volumes::space;
use axum::extract::State;
use orlop_telemetry::metrics::{Server as Which, Snapshot};

/// With their fields in `/stats/summary`.
const VOLUME_STATS: [(&str, &str); 6] = [
    ("kubelet_volume_stats_available_bytes", "availableBytes"),
    ("kubelet_volume_stats_capacity_bytes", "capacityBytes"),
    ("kubelet_volume_stats_used_bytes", "usedBytes"),
    ("kubelet_volume_stats_inodes_free", "inodesFree"),
    ("kubelet_volume_stats_inodes", "inodes"),
    ("kubelet_volume_stats_inodes_used", "inodesUsed"),
];

pub(super) async fn metrics(State(server): State<Server>) -> String {
    let all: Vec<Published> = server.registry.all().iter().map(|h| h.published()).collect();
    let (mut out, mut seen) = (Exposition::default(), std::collections::HashSet::new());
    for (pod, claims) in all.iter().zip(futures::future::join_all(all.iter().map(space::of_claims)).await) {
        for claim in claims {
            let of = labels(&[
                ("namespace", pod.pod.metadata.namespace.as_deref().unwrap_or_default()),
                ("persistentvolumeclaim", &claim.claim),
            ]);
            let figures = super::stats::filesystem(&claim.space);
            if seen.insert(of.clone()) {
                VOLUME_STATS.iter().for_each(|(name, field)| out.add(name, &of, &figures[field]));
            }
        }
    }
    crate::volumes::metrics::add(&mut out, &all);
    for (signal, count) in server.shared.evictions.lock().iter() {
        out.add("kubelet_evictions", &labels(&[("eviction_signal", signal)]), count);
    }
    let more = server.shared.config.server.as_ref().map(|own| (own.metrics)()).unwrap_or_default();
    text(&server.shared.config.node_name, &all) + &out.text() + &more + &Snapshot::take().text(Which::Node)
}

pub(super) async fn probes(State(server): State<Server>) -> String {
    let mut out = Exposition::default();
    for handle in server.registry.all() {
        let published = handle.published();
        // Its successor may have the same name, and so the same labels.
        if !published.over && !handle.is_leaving() {
            handle.probes.lock().add(&mut out, &published.pod, &handle.uid);
        }
    }
    out.text()
}

fn text(node: &str, pods: &[Published]) -> String {
    let sandboxes = pods.iter().filter(|p| p.sandbox_id.is_some()).count();
    let containers = |running: bool| {
        let current = pods.iter().flat_map(|p| &p.containers).filter_map(|c| c.current.as_ref());
        current.filter(|(_, _, runs)| *runs == running).count()
    };
    let mut out = Exposition::default();
    out.add("kubelet_node_name", &labels(&[("node", node)]), 1);
    out.add("kubelet_running_pods", "", sandboxes);
    for (state, runs) in [("exited", false), ("running", true)] {
        out.add("kubelet_running_containers", &labels(&[("container_state", state)]), containers(runs));
    }
    out.text()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::worker::PublishedContainer;

    #[test]
    fn pods_and_containers_are_counted() {
        let container = |runs| PublishedContainer {
            name: "c".to_owned(),
            tty: false,
            current: Some(("id".into(), 0, runs)),
            previous: None,
        };
        let runs = Published {
            sandbox_id: Some("s".into()),
            containers: vec![container(true), container(false), container(true)],
            ..Published::default()
        };
        let text = text("n", &[runs, Published::default()]);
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
