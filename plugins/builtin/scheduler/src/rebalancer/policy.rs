//! Which pods may move, and what gain is enough.

use crate::rebalancer::args::Args;
use orlop_sdk::scheduler::{BatchPlugin, Delta, Prepared, Proposal, RebalanceSettings, Synced};
use orlop_sdk::serde_json::Value;

/// The volumes whose data a replacement pod would not have.
const LOCAL_VOLUMES: [&str; 3] = ["emptyDir", "hostPath", "ephemeral"];

/// The plugin.
#[derive(Debug)]
pub struct Rebalancer {
    args: Args,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn lists(names: &[String], name: &str) -> bool {
    names.iter().any(|listed| listed == name)
}

impl BatchPlugin for Rebalancer {
    fn new(args: &[u8]) -> Result<Self, String> {
        Ok(Self { args: Args::parse(args)? })
    }

    fn sync(&mut self, _delta: Delta) -> Synced {
        Synced::default()
    }

    fn prepare(&mut self, _class: u32, _pod: &Value) -> Result<Prepared, String> {
        Ok(Prepared::skip())
    }

    fn release(&mut self, _class: u32) {}

    fn rebalance_settings(&mut self) -> RebalanceSettings {
        self.args.settings()
    }

    fn movable(&mut self, pod: &Value) -> Result<(), String> {
        let controller = items(&pod["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true);
        let kind = controller.and_then(|owner| owner["kind"].as_str()).ok_or("the pod has no controller")?;
        if !lists(&self.args.owner_kinds, kind) {
            return Err(format!("{kind} is not in ownerKinds"));
        }
        let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default();
        if lists(&self.args.excluded_namespaces, namespace) {
            return Err(format!("{namespace} is in excludedNamespaces"));
        }
        let priority = pod["computed"]["priority"].as_i64().unwrap_or(0);
        if priority >= self.args.priority_threshold {
            return Err(format!("the priority {priority} is not below priorityThreshold"));
        }
        let is_used = |kind: &&str| items(&pod["spec"]["volumes"]).any(|volume| !volume[*kind].is_null());
        match LOCAL_VOLUMES.into_iter().find(is_used) {
            Some(kind) if !self.args.evict_local_storage => {
                Err(format!("the pod has a volume of type {kind}, and evictLocalStorage is false"))
            }
            _ => Ok(()),
        }
    }

    fn approve_move(&mut self, _pod: &Value, proposal: &Proposal) -> Result<(), String> {
        let Args { fix_violations_of, min_gain, .. } = &self.args;
        if let Some(filter) = proposal.rejected_by.iter().find(|filter| !lists(fix_violations_of, filter)) {
            return Err(format!("{filter} rejects the pod's node, but is not in fixViolationsOf"));
        }
        if proposal.rejected_by.is_empty() && proposal.gain() < i64::from(*min_gain) {
            return Err(format!("the gain of {} is less than minGain", proposal.gain()));
        }
        Ok(())
    }
}
