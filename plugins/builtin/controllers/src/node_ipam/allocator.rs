//! Allocates a pod CIDR to every node that has none, in one pass.
//!
//! A rejected write does not affect other nodes. It is ignored, and the next pass retries that node.

use crate::node_ipam::NodeIpam;
use crate::node_ipam::pool::{FreeSubnets, Pool};
use crate::node_ipam::{cidr, cluster_cidrs};
use ipnet::IpNet;
use orlop_sdk::controller::{Event, Item, Meta, Plan, Write};
use serde::Deserialize;
use serde_json::json;

/// The initial requeue delay while nodes are waiting, in milliseconds. It doubles while there is no progress.
const INITIAL_DELAY: i64 = 50;
/// The number of passes without any success before the nodes get an event; upstream's `cidrUpdateRetries`.
const RETRIES: u32 = 3;
/// The maximum number of times [`INITIAL_DELAY`] is doubled, which gives 51 seconds.
const MAX_DOUBLINGS: u32 = 10;
/// The interval in milliseconds between events about exhausted CIDRs, and the number of nodes that get one each time.
/// Thousands of nodes may be waiting, and every added or deleted node triggers a pass.
const EVENT_INTERVAL: i64 = 60_000;
const MAX_EVENTS: usize = 100;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    metadata: Meta,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    #[serde(rename = "podCIDR")]
    pod_cidr: String,
    #[serde(rename = "podCIDRs")]
    pod_cidrs: Option<Vec<String>>,
}

impl Spec {
    /// Returns the CIDRs in both fields, because old or manually created nodes may set only one.
    fn ranges(&self) -> impl Iterator<Item = &str> {
        let all = self.pod_cidrs.iter().flatten().chain([&self.pod_cidr]);
        all.map(String::as_str).filter(|range| !range.is_empty())
    }
}

/// The state kept between passes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Memo {
    /// The position at which the next search starts, for each pool.
    next: Vec<usize>,
    /// The number of nodes that had a CIDR.
    served: usize,
    /// The number of consecutive passes without progress before the previous one; `None` if that pass wrote nothing.
    tries: Option<u32>,
    /// When exhaustion was last reported, in milliseconds since the Unix epoch.
    told: Option<i64>,
}

pub(crate) fn allocate(plugin: &NodeIpam, item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let nodes: Vec<Node> = item.input("nodes")?;
    let memo: Option<Memo> = serde_json::from_value(item.memo.clone()).unwrap_or_default();
    let memo = memo.unwrap_or_default();
    let (mut waiting, served): (Vec<&Node>, Vec<&Node>) =
        nodes.iter().partition(|node| node.spec.ranges().next().is_none());
    let held: Vec<IpNet> =
        served.iter().flat_map(|node| node.spec.ranges()).filter_map(|text| cidr::parse(text).ok()).collect();
    let mut plan = Plan::default();
    let added = cluster_cidrs::reconcile(plugin, item, &held, &mut plan)?;
    if waiting.is_empty() {
        return Ok(Plan { memo: json!({"next": memo.next, "served": served.len()}), ..plan });
    }
    let pools: Vec<Pool> = plugin.pools.iter().copied().chain(added).collect();
    let resume = |(i, pool): (usize, &Pool)| FreeSubnets::new(*pool, memo.next.get(i).copied().unwrap_or(0));
    let mut free: Vec<FreeSubnets> = pools.iter().enumerate().map(resume).collect();
    for range in held.iter().chain(&plugin.reserved) {
        free.iter_mut().for_each(|free| free.take(*range));
    }
    let mut allocate_like = |configured: &Pool| {
        let same_family = |pool: &Pool| cidr::is_ipv4(pool.cluster()) == cidr::is_ipv4(configured.cluster());
        pools
            .iter()
            .zip(&mut free)
            .filter(|(pool, _)| same_family(pool))
            .find_map(|(_, free)| free.allocate_next())
    };

    waiting.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let tries = memo.tries.filter(|_| served.len() <= memo.served).map_or(0, |tries| tries + 1);
    let mut given = 0;
    let mut without = Vec::new();
    for node in waiting {
        // If one family is exhausted, the node gets nothing, because a partial assignment could never be completed.
        let ranges: Option<Vec<IpNet>> = plugin.pools.iter().map(&mut allocate_like).collect();
        let Some(ranges) = ranges else {
            without.push(node);
            continue;
        };
        let twin = plugin
            .embedded_in
            .zip(ranges.first())
            .and_then(|(parent, v4)| cidr::subnet(parent, cidr::first(*v4), 96 + v4.prefix_len()));
        let ranges: Vec<String> = ranges.iter().chain(&twin).map(ToString::to_string).collect();
        if tries == RETRIES {
            plan.writes.push(Write::event(status(node, "CIDRAssignmentFailed", "")));
        }
        let body = json!({"spec": {"podCIDR": ranges.first(), "podCIDRs": ranges}});
        let write =
            Write::patch("v1", "nodes", &node.metadata, body).at_revision(&node.metadata).in_parallel();
        plan.writes
            .push(write.ignoring("Conflict").ignoring("NotFound").ignoring("Invalid").ignoring("Forbidden"));
        given += 1;
    }
    let mut told = memo.told;
    if !without.is_empty() {
        let mut due = told.map_or(now, |told| told + EVENT_INTERVAL);
        if due <= now {
            plan.writes
                .extend(without.iter().take(MAX_EVENTS).map(|node| Write::event(exhausted(&pools, node))));
            told = Some(now);
            due = now + EVENT_INTERVAL;
        }
        plan.look_again(due - now);
    }
    if given > 0 {
        plan.look_again(INITIAL_DELAY << tries.min(MAX_DOUBLINGS));
    }
    let next: Vec<usize> = free.iter().map(FreeSubnets::next).collect();
    plan.memo =
        json!({"next": next, "served": served.len(), "tries": (given > 0).then_some(tries), "told": told});
    Ok(plan)
}

fn exhausted(pools: &[Pool], node: &Node) -> Event {
    let clusters: Vec<String> = pools.iter().map(|pool| pool.cluster().to_string()).collect();
    let why = format!(
        ": all pod CIDRs of {} are allocated; delete nodes that no longer exist, or create a ClusterCIDR object to add a range",
        clusters.join(" and ")
    );
    status(node, "CIDRNotAvailable", &why)
}

fn status(node: &Node, reason: &str, why: &str) -> Event {
    let message = format!("Node {} status is now: {reason}{why}", node.metadata.name);
    Event::warning(reason, message).about("v1", "Node", &node.metadata)
}

#[cfg(test)]
mod tests;
