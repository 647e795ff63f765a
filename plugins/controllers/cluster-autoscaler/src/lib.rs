//! Adds machines where pods fit nowhere, and removes idle ones: the `cluster-autoscaler`.
//!
//! It only makes and deletes Instances; the host has the provider make their machines, and drains them. One key stands for the
//! whole cluster, and comes by the clock and not by events, of which there are too many. Pods are read only while one waits for a
//! node, or a group could shrink.
//!
//! The names of annotations and Events are those of Kubernetes' cluster autoscaler.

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

/// The plugin, which is its configuration.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Autoscaler {
    scan_interval_seconds: Option<i64>,
}

/// What is kept between scans. Its loss only delays.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Memo {
    /// Inputs on demand.
    want: Vec<String>,
    /// Since when each Instance was not needed.
    unneeded: BTreeMap<String, i64>,
    /// Until when a group is not asked for machines, and why.
    paused: BTreeMap<String, (i64, String)>,
    /// Pods that were told that no machine would help.
    told: BTreeSet<String>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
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
            group.give_up(now, &mut memo, &mut plan);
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

orlop_sdk::export_controller!(Autoscaler);

#[cfg(test)]
mod tests;
