//! The rules that hold whatever a plugin returns.

use super::{HOUR, squeezed};
use crate::world::{World, plugins};
use orlop_scheduler::framework::{
    Call, Delta, Descriptor, Explanation, ObjectChange, PluginError, Prepared, RebalanceSettings, Reply,
    Rows, SchedulerPlugin, Stale, Supervised, Synced,
};
use orlop_scheduler::profile::Enabled;
use serde_json::{Value, json};

const EAGER: RebalanceSettings = RebalanceSettings {
    interval_seconds: 1,
    min_age_seconds: 0,
    max_pods: 100,
    max_evictions: 50,
    dry_run: false,
};

/// Gives the same answer about every move, and fails at scoring.
struct Custom {
    descriptor: Descriptor,
    settings: RebalanceSettings,
    answer: Result<Result<(), String>, PluginError>,
}

fn custom(
    hook: &str,
    settings: RebalanceSettings,
    answer: Result<Result<(), String>, PluginError>,
) -> Enabled {
    let descriptor = Descriptor::from_manifest("Custom", &json!({"hooks": [hook]})).unwrap();
    Enabled::new(Box::new(Custom { descriptor, settings, answer }))
}

impl Supervised for Custom {}

impl SchedulerPlugin for Custom {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }
    fn reset(&mut self) -> Result<(), PluginError> {
        Ok(())
    }
    fn sync(&mut self, _: &Delta) -> Result<Synced, PluginError> {
        Ok(Synced::default())
    }
    fn prepare(&mut self, _: u32, _: &[u8]) -> Result<Prepared, PluginError> {
        Ok(Prepared::default())
    }
    fn release(&mut self, _: u32) -> Result<(), PluginError> {
        Ok(())
    }
    fn filter(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        unreachable!("not declared")
    }
    fn score(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        Err(PluginError::Deadline)
    }
    fn score_raw(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        unreachable!("not declared")
    }
    fn normalize(&mut self, _: u32, _: &[u64], _: &[i64]) -> Result<Vec<u8>, PluginError> {
        unreachable!("not declared")
    }
    fn explain(&mut self, _: u32, _: &[u32]) -> Result<Explanation, PluginError> {
        unreachable!("not declared")
    }
    fn overlay(&mut self, _: u32, _: &Delta) -> Result<Vec<u64>, PluginError> {
        unreachable!("not declared")
    }
    fn objects(&mut self, _: bool, _: &[ObjectChange]) -> Result<Stale, PluginError> {
        unreachable!("it has no watches")
    }
    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        Ok(match call {
            Call::RebalanceSettings {} => Reply::RebalanceSettings(self.settings),
            Call::Movable { .. } => Reply::Movable(Ok(())),
            Call::ApproveMove { .. } => Reply::ApproveMove(self.answer.clone()?),
            _ => return Err(call.undeclared()),
        })
    }
}

/// Returns the number of moves in an hour.
fn moves(builtin: &[(&str, i64, Value)], custom: Enabled, change: impl FnOnce(&mut Value)) -> usize {
    let mut world = World::new(plugins(builtin).into_iter().chain([custom]).collect(), &["a", "b"]);
    squeezed(&mut world, change);
    world.pass(HOUR);
    world.moves.len()
}

#[test]
fn some_pods_never_move() {
    let agreeable = || custom("rebalance", EAGER, Ok(Ok(())));
    assert_eq!(moves(&[], agreeable(), |_| {}), 1);
    let owner = |kind: &str, controller: bool| json!([{"apiVersion": "v1", "kind": kind, "name": "o", "uid": "o", "controller": controller}]);
    for (part, field, value) in [
        ("metadata", "ownerReferences", json!([])),
        ("metadata", "ownerReferences", owner("ReplicaSet", false)),
        ("metadata", "ownerReferences", owner("DaemonSet", true)),
        ("metadata", "ownerReferences", owner("Node", true)),
        ("metadata", "annotations", json!({"kubernetes.io/config.mirror": "1"})),
        ("metadata", "annotations", json!({"orlop.dev/rebalance": "false"})),
        ("metadata", "annotations", json!({"orlop.dev/rebalance": "False"})),
        ("metadata", "annotations", json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"})),
        ("metadata", "annotations", json!({"karpenter.sh/do-not-disrupt": "true"})),
        ("metadata", "deletionTimestamp", json!("2026-01-01T00:00:00Z")),
        ("spec", "schedulerName", json!("another")),
    ] {
        assert_eq!(moves(&[], agreeable(), |pod| pod[part][field] = value.clone()), 0, "{field}: {value}");
    }
}

#[test]
fn all_plugins_must_agree() {
    let builtin = [("Rebalancer", 1, json!({}))];
    assert_eq!(moves(&builtin, custom("rebalance", EAGER, Ok(Ok(()))), |_| {}), 1);
    assert_eq!(moves(&builtin, custom("rebalance", EAGER, Ok(Err("no".to_owned()))), |_| {}), 0);
    let dry_run = RebalanceSettings { dry_run: true, ..EAGER };
    assert_eq!(moves(&builtin, custom("rebalance", dry_run, Ok(Ok(()))), |_| {}), 0);
}

#[test]
fn a_failing_plugin_moves_nothing() {
    assert_eq!(moves(&[], custom("rebalance", EAGER, Err(PluginError::Deadline)), |_| {}), 0);
    let unbounded = RebalanceSettings { interval_seconds: 0, ..EAGER };
    assert_eq!(moves(&[], custom("rebalance", unbounded, Ok(Ok(()))), |_| {}), 0);
    // Without this plugin's score, the target is not known to be better.
    assert_eq!(moves(&[("Rebalancer", 1, json!({}))], custom("score", EAGER, Ok(Ok(()))), |_| {}), 0);
}
