//! Counts nodes and pods by state. The counts are updated on each change, without scanning all objects.

use super::pods::traces::POD_TRACES;
use bytes::Bytes;
use orlop_apimachinery::{Object, raw};
use orlop_cacher::cache::{Entry, WatchCache};
use orlop_registry::find;
use orlop_telemetry::metrics::{Gauge, IntCounter, counter, gauge, gauges};
use std::sync::{Arc, LazyLock};

const PHASES: [&str; 5] = ["Pending", "Running", "Succeeded", "Failed", "Unknown"];

struct Census {
    /// The numbers of not-ready and ready nodes.
    nodes: [Gauge; 2],
    pods: [Gauge; PHASES.len()],
    unschedulable: Gauge,
    bound: IntCounter,
    restarts: IntCounter,
}

static CENSUS: LazyLock<Census> = LazyLock::new(|| {
    let (nodes, pods) =
        (gauges("orlop_nodes", "Nodes.", &["ready"]), gauges("orlop_pods", "Pods.", &["phase"]));
    Census {
        nodes: ["false", "true"].map(|ready| nodes.with_label_values(&[ready])),
        pods: PHASES.map(|phase| pods.with_label_values(&[phase])),
        unschedulable: gauge("orlop_pods_unschedulable", "Number of unschedulable pods."),
        bound: counter("orlop_pods_bound_total", "Number of pods bound to a node by any scheduler."),
        restarts: counter("orlop_container_restarts_total", "Number of container restarts."),
    }
});

/// Returns a string field of raw JSON. The string must not contain escapes.
fn text<'t>(object: &'t [u8], name: &str) -> Option<&'t str> {
    std::str::from_utf8(raw::member(object, name)?).ok()?.strip_prefix('"')?.strip_suffix('"')
}

/// Returns an entry of `status.conditions`.
pub fn condition(object: &Object, kind: &str) -> Option<Bytes> {
    let conditions = object.written("status.conditions")?;
    raw::items(&conditions)
        .find(|item| text(item, "type") == Some(kind))
        .map(|item| conditions.slice_ref(item))
}

pub fn is_true(condition: Bytes) -> bool {
    text(&condition, "status") == Some("True")
}

/// The fields of a pod that are counted.
pub(crate) struct Pod<'o> {
    pub(crate) phase: &'o str,
    pub node: Option<&'o str>,
    is_unschedulable: bool,
    restarts: u64,
}

impl<'o> Pod<'o> {
    fn of((pod, bytes): &'o (&Object, Bytes)) -> Self {
        let node = pod
            .part_in(bytes, "spec")
            .and_then(|spec| text(spec, "nodeName"))
            .filter(|node| !node.is_empty());
        let (mut phase, mut restarts) = ("Pending", 0_u64);
        for (key, value) in raw::members(pod.part_in(bytes, "status").unwrap_or_default()) {
            match key {
                b"phase" => phase = std::str::from_utf8(value).unwrap_or_default().trim_matches('"'),
                b"containerStatuses" | b"initContainerStatuses" => {
                    let count = |status| {
                        std::str::from_utf8(raw::member(status, "restartCount")?).ok()?.parse::<u32>().ok()
                    };
                    restarts += raw::items(value).filter_map(count).map(u64::from).sum::<u64>();
                }
                _ => {}
            }
        }
        let is_refused = |scheduled: Bytes| text(&scheduled, "reason") == Some("Unschedulable");
        Self {
            phase,
            node,
            restarts,
            is_unschedulable: node.is_none() && condition(pod, "PodScheduled").is_some_and(is_refused),
        }
    }

    fn count(&self, by: f64) {
        let at = PHASES.iter().position(|phase| *phase == self.phase).unwrap_or(PHASES.len() - 1);
        CENSUS.pods.get(at).inspect(|pods| pods.add(by));
        if self.is_unschedulable {
            CENSUS.unschedulable.add(by);
        }
    }
}

fn pod_changed(old: Option<&Arc<Entry>>, new: Option<&Arc<Entry>>) {
    let (old, new) = (old.map(|entry| &**entry.object()), new.map(|entry| &**entry.object()));
    let texts = [old, new].map(|pod| pod.map(|pod| (pod, pod.bytes())));
    let [was, is] = texts.each_ref().map(|pod| pod.as_ref().map(Pod::of));
    was.as_ref().inspect(|pod| pod.count(-1.0));
    is.as_ref().inspect(|pod| pod.count(1.0));
    if let (Some(was), Some(is)) = (&was, &is) {
        CENSUS.bound.inc_by((was.node.is_none() && is.node.is_some()).into());
        CENSUS.restarts.inc_by(is.restarts.saturating_sub(was.restarts));
    }
    if let Some(pod) = new.or(old) {
        POD_TRACES.observe(pod, is.as_ref());
    }
}

/// Starts counting. Call this before the cache is loaded.
pub fn follow(cache: &WatchCache) {
    LazyLock::force(&CENSUS);
    let cacher = |resource| cache.cacher(find("", "v1", resource)?);
    cacher("pods").inspect(|pods| pods.observe(Box::new(|_, old, new| pod_changed(old, new))));
    cacher("nodes").inspect(|nodes| {
        nodes.observe(Box::new(|_, old, new| {
            for (node, by) in old.map(|node| (node, -1.0)).into_iter().chain(new.map(|node| (node, 1.0))) {
                let [not_ready, ready] = &CENSUS.nodes;
                if condition(node.object(), "Ready").is_some_and(is_true) { ready } else { not_ready }
                    .add(by);
            }
        }));
    });
}
