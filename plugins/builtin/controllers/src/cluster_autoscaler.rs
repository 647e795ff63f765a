//! The `cluster-autoscaler`, which adds nodes for unschedulable pods and removes idle nodes.
//!
//! It only creates and deletes Instances. The host provisions their machines through the provider, and drains them. One
//! key represents the whole cluster, and is reconciled periodically because there would be too many events. Pods are
//! read only while a pod is pending or a group could shrink.
//!
//! Annotation names and event reasons match those of the Kubernetes cluster autoscaler.

mod down;
mod fit;
mod groups;
mod pod;
mod up;

use fit::Cluster;
use groups::Group;
use orlop_sdk::controller::{Controller, Item, Plan};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The plugin and its configuration.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Autoscaler {
    scan_interval_seconds: Option<i64>,
}

/// The state kept between scans. Losing it only delays scaling.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Memo {
    /// The on-demand inputs to request.
    want: Vec<String>,
    /// The time since which each Instance has been unneeded.
    unneeded: BTreeMap<String, i64>,
    /// The end time and reason of each group's backoff.
    paused: BTreeMap<String, (i64, String)>,
    /// The pods that already have an event saying that no new node would help.
    told: BTreeSet<String>,
}

impl Controller for Autoscaler {
    fn new(config: &[u8]) -> Result<Self, String> {
        orlop_sdk::parse_config(config)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        self.plan(item, now).unwrap_or_else(Plan::error)
    }
}

impl Autoscaler {
    fn plan(&self, item: &Item<'_>, now: i64) -> Result<Plan, String> {
        let (mut groups, mut plan) = (Group::read(item)?, Plan::default());
        if groups.is_empty() {
            return Ok(plan);
        }
        let mut memo = Memo::deserialize(&item.memo).unwrap_or_default();
        let has_pods = !memo.want.is_empty();
        let any_waits = item.input::<Value>("pending")?.iter().any(|pod| pod["spec"]["nodeName"].is_null());
        let pods: Vec<pod::Pod> = item.input("pods")?;
        let cluster = Cluster::read(item, &pods)?;
        let needs_pods = any_waits
            || groups.iter().any(|group| group.ready(&cluster) < group.size() || group.size() > group.min);
        memo.want =
            if needs_pods { ["pods", "volumes", "budgets"].map(String::from).into() } else { Vec::new() };
        if needs_pods && !has_pods {
            plan.look_again(1);
            plan.memo = json!(memo);
            return Ok(plan);
        }
        memo.paused.retain(|_, (until, _)| *until > now);
        for group in &mut groups {
            group.abandon_failed(now, &mut memo, &mut plan);
        }
        let needed = up::grow(&mut groups, &cluster, &pods, now, &mut memo, &mut plan);
        if has_pods {
            down::shrink(&mut groups, &cluster, &needed, now, &mut memo, &mut plan);
        }
        if !needs_pods {
            memo.unneeded.clear();
        }
        plan.writes.extend(groups.iter().filter_map(|group| group.report(&cluster, &memo)));
        plan.look_again(self.scan_interval_seconds.unwrap_or(10).saturating_mul(1000));
        plan.memo = json!(memo);
        Ok(plan)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("cluster_autoscaler/manifest.json");

#[cfg(test)]
mod tests;
