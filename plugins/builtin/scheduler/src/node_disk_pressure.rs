//! NodeDiskPressure: makes a node that is low on disk the last resort.
//!
//! Such a node accepts pods, but delays some. TaintToleration alone would be outweighed by affinities and spreading.

use orlop_sdk::scheduler::{Asked, BatchPlugin, Delta, Mirror, Prepared, Synced, Taint, column};
use orlop_sdk::serde_json::Value;
use std::collections::BTreeSet;

const TAINT: &str = "node.kubernetes.io/disk-pressure";

/// The plugin; it has no arguments.
#[derive(Debug, Default)]
pub struct NodeDiskPressure {
    mirror: Mirror,
    classes: BTreeSet<u32>,
    /// Whether each taint set has the taint.
    low_sets: Vec<bool>,
    is_any_node_low: bool,
}

impl NodeDiskPressure {
    fn is_low(&self, set: u32) -> bool {
        self.low_sets.get(set as usize) == Some(&true)
    }
}

impl BatchPlugin for NodeDiskPressure {
    fn new(_args: &[u8]) -> Result<Self, String> {
        Ok(Self::default())
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        if delta.full {
            self.low_sets.clear();
        }
        self.mirror.apply(delta);

        let has_taint = |set: &Vec<Taint>| set.iter().any(|taint| taint.key == TAINT);
        let known = self.low_sets.len();
        self.low_sets.extend(self.mirror.taint_sets().iter().skip(known).map(has_taint));

        let before = self.is_any_node_low;
        self.is_any_node_low = self.low_sets.contains(&true)
            && self.mirror.u32(column::TAINTS).iter().any(|&set| self.is_low(set));

        let mut stale = Vec::new();
        if self.is_any_node_low != before {
            stale.extend(self.classes.iter().copied());
        }
        Synced { checksum: self.mirror.checksum(), stale: stale.into() }
    }

    fn prepare(&mut self, class: u32, _pod: &Value) -> Result<Prepared, String> {
        self.classes.insert(class);

        let skip_score = !self.is_any_node_low;
        Ok(Prepared { skip_score, until_stale: skip_score, ..Prepared::default() })
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn score(&mut self, _class: u32, rows: &[u32]) -> Vec<u8> {
        let sets = self.mirror.u32(column::TAINTS);
        Asked::new(rows, self.mirror.slots())
            .map(|slot| if sets.get(slot).is_some_and(|&set| self.is_low(set)) { 0 } else { 100 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::scheduler::dictionary;
    use orlop_sdk::scheduler::testing::{Bench, Nodes};
    use orlop_sdk::serde_json::json;

    fn nodes(numbers: &[u32]) -> Nodes {
        let sets = [
            r#"[{"key":"a","effect":"PreferNoSchedule"}]"#,
            r#"[{"key":"node.kubernetes.io/disk-pressure","effect":"PreferNoSchedule"}]"#,
        ];
        Nodes::new(2).dictionary(dictionary::TAINT_SETS, &sets).u32(column::TAINTS, numbers)
    }

    #[test]
    fn it_scores_only_while_a_node_is_low() {
        let mut bench: Bench<NodeDiskPressure> = Bench::new(&json!({}), nodes(&[0, 0]), &json!({})).unwrap();
        assert!(bench.prepared.skip_score);

        assert_eq!(bench.plugin.sync(nodes(&[0, 1]).delta()).stale, vec![1].into());
        assert!(!bench.plugin.prepare(1, &json!({})).unwrap().skip_score);
        assert_eq!(bench.plugin.score(1, &[]), [100, 0]);

        assert_eq!(bench.plugin.sync(nodes(&[0, 0]).delta()).stale, vec![1].into());
        assert!(bench.plugin.prepare(1, &json!({})).unwrap().skip_score);
    }
}
