//! Polls the resource usage of nodes from `metrics.k8s.io` while a plugin reads it.

use super::inbox::Inbox;
use crate::table::NodeUsage;
use orlop_apimachinery::Object;
use orlop_client::{Api, ApiClient};
use orlop_types::decode_or_warn;
use orlop_types::metrics::NodeMetrics;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The minimum time between two polls.
const INTERVAL: Duration = Duration::from_secs(15);
/// A poll queries every node, so large clusters are polled less often.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(20);
/// A poll that takes longer counts as failed.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The result of one poll.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Measurements {
    /// When the poll began.
    pub(crate) at: Instant,
    /// The nodes that were measured.
    pub(crate) nodes: BTreeMap<String, NodeUsage>,
    /// The nodes that missed only this poll, and keep their previous measurement. All others are unknown.
    pub(crate) late: BTreeSet<String>,
}

impl Measurements {
    /// Reads a list of NodeMetrics. `previous` holds the nodes of the previous poll, and is updated.
    fn new(at: Instant, items: &[Arc<Object>], previous: &mut BTreeSet<String>) -> Self {
        let usage = |item: &Arc<Object>| {
            let NodeMetrics { usage, .. } = decode_or_warn(item)?;
            let usage =
                NodeUsage { cpu: usage.get("cpu")?.milli_value(), memory: usage.get("memory")?.value() };
            (usage.cpu >= 0 && usage.memory >= 0).then(|| (item.name().to_owned(), usage))
        };
        let nodes: BTreeMap<String, NodeUsage> = items.iter().filter_map(usage).collect();
        let mut late = std::mem::replace(previous, nodes.keys().cloned().collect());
        late.retain(|node| !nodes.contains_key(node));
        Self { at, nodes, late }
    }
}

/// Polls whenever `wanted` is true. Returns when its sender is dropped.
pub(crate) async fn follow(client: Arc<dyn ApiClient>, inbox: Arc<Inbox>, mut wanted: watch::Receiver<bool>) {
    loop {
        let is_wanted = *wanted.borrow_and_update();
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = poll(client.as_ref(), &inbox), if is_wanted => {}
        }
    }
}

async fn poll(client: &dyn ApiClient, inbox: &Inbox) {
    let (mut previous, mut failing) = (BTreeSet::new(), false);
    loop {
        let at = Instant::now();
        let listed = Api::<NodeMetrics>::all(client).undecoded().with_timeout(TIMEOUT).list().await;
        if let (Err(error), false) = (&listed, failing) {
            tracing::warn!(%error, "the scheduler cannot read node metrics; check `kubectl top nodes`");
        }
        failing = listed.is_err();
        inbox.usage(Measurements::new(at, &listed.unwrap_or_default(), &mut previous));
        let nodes = u32::try_from(previous.len()).unwrap_or(u32::MAX);
        tokio::time::sleep(INTERVAL.max(INTERVAL_PER_NODE * nodes)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn metrics(node: &str, usage: &Value) -> Arc<Object> {
        Arc::new(Object::from_value(&json!({"metadata": {"name": node}, "usage": usage})).unwrap())
    }

    #[test]
    fn a_node_may_miss_one_poll() {
        let (at, mut previous) = (Instant::now(), BTreeSet::new());
        let usage = json!({"cpu": "250000000n", "memory": "2Ki"});
        let first = Measurements::new(at, &[metrics("a", &usage), metrics("b", &usage)], &mut previous);
        assert_eq!(first.nodes["b"], NodeUsage { cpu: 250, memory: 2048 });
        assert!(first.late.is_empty());
        for (invalid, late) in [
            (json!({"cpu": "1"}), &["b"][..]),
            (json!({"cpu": "-1", "memory": "1"}), &[]),
            (json!({"cpu": "fast", "memory": "1"}), &[]),
        ] {
            let next = Measurements::new(at, &[metrics("a", &usage), metrics("b", &invalid)], &mut previous);
            assert_eq!(next.nodes.keys().collect::<Vec<_>>(), ["a"]);
            assert_eq!(next.late.iter().collect::<Vec<_>>(), late);
        }
    }
}
