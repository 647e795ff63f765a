//! One pass over all nodes: those without a range get one.
//!
//! A write that is refused harms no other node: it is passed over, and the next pass finds that node waiting still.

use crate::NodeIpam;
use crate::cidr::Cidr;
use crate::pool::Free;
use orlop_sdk::controller::{Event, Item, Meta, Plan, Write};
use serde::Deserialize;
use serde_json::json;

/// First pause before nodes that still wait are looked at again, in milliseconds. Doubles while nothing moves.
const PAUSE: i64 = 50;
/// Passes without any success after which the nodes are told; upstream's `cidrUpdateRetries`.
const RETRIES: u32 = 3;
/// Doublings of [`PAUSE`]: 51 seconds at most.
const DOUBLINGS: u32 = 10;
/// Pause between two times that nodes are told of a full cluster, in milliseconds, and how many are told each time: thousands
/// may wait, and every node that comes or goes is a reason to look again.
const REMINDER: i64 = 60_000;
const TOLD: usize = 100;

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
    /// Both fields, because old or hand-written nodes may have only one.
    fn ranges(&self) -> impl Iterator<Item = &str> {
        let all = self.pod_cidrs.iter().flatten().chain([&self.pod_cidr]);
        all.map(String::as_str).filter(|range| !range.is_empty())
    }
}

/// Notes between two passes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Memo {
    /// Of each pool, where the next search begins.
    next: Vec<usize>,
    /// How many nodes had a range.
    served: usize,
    /// Passes in a row that wrote and served nobody before the last one that wrote; `None` where it did not.
    tries: Option<u32>,
    /// When nodes were last told that all ranges are taken, in milliseconds since 1970.
    told: Option<i64>,
}

pub(crate) fn allocate(plugin: &NodeIpam, item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let nodes: Vec<Node> = item.input("nodes")?;
    let memo: Option<Memo> = serde_json::from_value(item.memo.clone()).unwrap_or_default();
    let memo = memo.unwrap_or_default();
    let (mut waiting, served): (Vec<&Node>, Vec<&Node>) =
        nodes.iter().partition(|node| node.spec.ranges().next().is_none());
    if waiting.is_empty() {
        return Ok(Plan { memo: json!({"next": memo.next, "served": served.len()}), ..Plan::default() });
    }
    let pools = plugin.pools.iter().enumerate();
    let mut free: Vec<Free> =
        pools.map(|(i, pool)| Free::new(*pool, memo.next.get(i).copied().unwrap_or(0))).collect();
    let held = served.iter().flat_map(|node| node.spec.ranges()).filter_map(|text| Cidr::parse(text).ok());
    for range in held.chain(plugin.reserved.iter().copied()) {
        free.iter_mut().for_each(|free| free.take(range));
    }

    waiting.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let tries = memo.tries.filter(|_| served.len() <= memo.served).map_or(0, |tries| tries + 1);
    let mut plan = Plan::default();
    let mut given = 0;
    let mut without = Vec::new();
    for node in waiting {
        // Where one family has none left the node gets nothing: half a range would be final.
        let ranges: Option<Vec<Cidr>> = free.iter_mut().map(Free::give).collect();
        let Some(ranges) = ranges else {
            without.push(node);
            continue;
        };
        let twin = plugin
            .embedded_in
            .zip(ranges.first())
            .map(|(all, own)| all.part(all.first() | own.first(), 96 + own.prefix()));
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
        let mut due = told.map_or(now, |told| told + REMINDER);
        if due <= now {
            plan.writes.extend(without.iter().take(TOLD).map(|node| Write::event(exhausted(plugin, node))));
            told = Some(now);
            due = now + REMINDER;
        }
        plan.look_again(due - now);
    }
    if given > 0 {
        plan.look_again(PAUSE << tries.min(DOUBLINGS));
    }
    let next: Vec<usize> = free.iter().map(Free::next).collect();
    plan.memo =
        json!({"next": next, "served": served.len(), "tries": (given > 0).then_some(tries), "told": told});
    Ok(plan)
}

fn exhausted(plugin: &NodeIpam, node: &Node) -> Event {
    let clusters: Vec<String> = plugin.pools.iter().map(|pool| pool.cluster().to_string()).collect();
    let why = format!(
        ": all ranges of {} are taken; delete nodes that are gone, or give the cluster a larger range",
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
