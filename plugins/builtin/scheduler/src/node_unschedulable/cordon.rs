//! The plugin's logic, which can be tested natively.

use orlop_sdk::scheduler::{
    Asked, BatchPlugin, Delta, Explanation, Mirror, Prepared, Reason, Stale, Synced, Taint, column, tolerates,
};
use orlop_sdk::serde_json::Value;

/// The plugin; it has no arguments.
#[derive(Debug, Default)]
pub struct NodeUnschedulable {
    mirror: Mirror,
    /// A bit set of the slots that hold a schedulable node.
    open: Vec<u64>,
}

impl NodeUnschedulable {
    /// Whether any node is cordoned.
    fn has_cordon(&self) -> bool {
        self.mirror.live().iter().zip(&self.open).any(|(live, open)| live & !open != 0)
    }
}

fn is_open(mirror: &Mirror, slot: usize) -> bool {
    mirror.is_live(slot) && mirror.u32(column::UNSCHEDULABLE).get(slot).is_none_or(|cordoned| *cordoned == 0)
}

fn bit(set: &[u64], slot: usize) -> bool {
    set.get(slot / 64).is_some_and(|word| word >> (slot % 64) & 1 == 1)
}

impl BatchPlugin for NodeUnschedulable {
    fn new(_args: &[u8]) -> Result<Self, String> {
        Ok(Self::default())
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        let (had_cordon, full) = (self.has_cordon(), delta.full);
        if full {
            self.open.clear();
        }
        let rows = self.mirror.apply(delta);
        self.open.resize(self.mirror.slots().div_ceil(64), 0);
        for slot in rows {
            let slot = slot as usize;
            let open = u64::from(is_open(&self.mirror, slot));
            if let Some(word) = self.open.get_mut(slot / 64) {
                *word = *word & !(1 << (slot % 64)) | open << (slot % 64);
            }
        }
        let concerns = full || had_cordon != self.has_cordon();
        let stale = if concerns { Stale::Everything } else { Stale::Nothing };
        Synced { checksum: self.mirror.checksum(), stale }
    }

    fn prepare(&mut self, _class: u32, pod: &Value) -> Result<Prepared, String> {
        let cordon = Taint {
            key: "node.kubernetes.io/unschedulable".to_owned(),
            value: String::new(),
            effect: "NoSchedule".to_owned(),
        };
        let tolerations = pod.pointer("/spec/tolerations").unwrap_or(&Value::Null);
        let tolerated = tolerates(tolerations, &cordon);
        Ok(Prepared {
            skip_filter: tolerated || !self.has_cordon(),
            skip_score: true,
            until_stale: !tolerated,
            ..Prepared::default()
        })
    }

    fn release(&mut self, _class: u32) {}

    fn filter(&mut self, _class: u32, rows: &[u32]) -> Vec<u64> {
        if rows.is_empty() {
            return self.open.clone();
        }
        Asked::new(rows, self.mirror.slots()).mask(|slot| bit(&self.open, slot))
    }

    fn overlay(&mut self, _class: u32, delta: Delta) -> Vec<u64> {
        self.mirror.overlay(delta, is_open)
    }

    fn explain(&mut self, _class: u32, rows: &[u32]) -> Explanation {
        let mut explanation = Explanation::default();
        for slot in rows {
            if !bit(&self.open, *slot as usize) {
                explanation.because(Reason::unresolvable("node(s) were unschedulable"));
            }
            explanation.end_row();
        }
        explanation
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::scheduler::testing::{Bench, Nodes};
    use orlop_sdk::serde_json::json;

    fn bench(pod: Value) -> Bench<NodeUnschedulable> {
        Bench::new(&json!({}), Nodes::new(2).u32(column::UNSCHEDULABLE, &[1, 0]), &pod).unwrap()
    }

    #[test]
    fn cordoned_nodes_are_rejected_unless_tolerated() {
        let mut plain = bench(json!({}));
        assert_eq!(plain.fits(2), [false, true]);
        assert_eq!(plain.plugin.filter(1, &[1, 0]), [0b01]);
        assert_eq!(plain.reasons(0), ["node(s) were unschedulable"]);
        assert!(!plain.prepared.skip_filter);
        let toleration = json!({"key": "node.kubernetes.io/unschedulable", "operator": "Exists"});
        assert!(bench(json!({"spec": {"tolerations": [toleration]}})).prepared.skip_filter);
    }

    #[test]
    fn it_is_skipped_while_nothing_is_cordoned() {
        let mut plugin = bench(json!({})).plugin;
        let cordon = |slot: u32, cordoned: u32| {
            Nodes::rows(2, &[slot]).u32(column::UNSCHEDULABLE, &[cordoned]).delta()
        };
        assert_eq!(plugin.sync(cordon(0, 0)).stale, Stale::Everything);
        assert!(plugin.prepare(1, &json!({})).unwrap().skip_filter);
        assert_eq!(plugin.sync(cordon(1, 1)).stale, Stale::Everything);
        assert!(!plugin.prepare(1, &json!({})).unwrap().skip_filter);
        assert_eq!(plugin.sync(cordon(0, 1)).stale, Stale::Nothing);
    }

    #[test]
    fn cordoning_and_uncordoning_are_tracked() {
        let mut plain = bench(json!({}));
        plain.plugin.sync(Nodes::rows(2, &[0]).u32(column::UNSCHEDULABLE, &[0]).delta());
        assert_eq!(plain.plugin.filter(1, &[]), [0b11]);
        plain.plugin.sync(Nodes::rows(2, &[1]).u32(column::UNSCHEDULABLE, &[1]).delta());
        assert_eq!(plain.plugin.filter(1, &[]), [0b01]);
        let overlay = Nodes::rows(2, &[0, 1]).u32(column::UNSCHEDULABLE, &[1, 0]).delta();
        assert_eq!(plain.plugin.overlay(1, overlay), [0b10]);
        assert_eq!(plain.plugin.filter(1, &[]), [0b01]);
    }
}
