//! The plugin's logic, which can be tested natively.

use orlop_sdk::scheduler::{
    Asked, BatchPlugin, Delta, Explanation, Mirror, Prepared, Reason, Synced, Taint, column, tolerates,
};
use orlop_sdk::serde_json::Value;
use std::collections::HashMap;

/// The result of one taint set for a class.
#[derive(Clone, Copy, Debug, Default)]
struct Verdict {
    fits: bool,
    /// Taints with PreferNoSchedule that are not tolerated.
    intolerable: i64,
}

#[derive(Debug)]
struct Class {
    tolerations: Value,
    /// Indexed by taint set number.
    verdicts: Vec<Verdict>,
}

impl Class {
    fn evaluate(&self, taints: &[Taint]) -> Verdict {
        let hard = |t: &&Taint| t.effect == "NoSchedule" || t.effect == "NoExecute";
        let soft = |t: &&Taint| t.effect == "PreferNoSchedule";
        let untolerated = |t: &&Taint| !tolerates(&self.tolerations, t);
        Verdict {
            fits: !taints.iter().filter(hard).any(|t| untolerated(&t)),
            intolerable: i64::try_from(taints.iter().filter(soft).filter(untolerated).count())
                .unwrap_or(i64::MAX),
        }
    }

    fn extend(&mut self, sets: &[Vec<Taint>]) {
        for set in sets.iter().skip(self.verdicts.len()) {
            let verdict = self.evaluate(set);
            self.verdicts.push(verdict);
        }
    }

    /// Skips filtering and scoring while the class tolerates every taint in the cluster.
    fn prepared(&self) -> Prepared {
        let skip_filter = self.verdicts.iter().all(|v| v.fits);
        let skip_score = self.verdicts.iter().all(|v| v.intolerable == 0);
        Prepared { skip_filter, skip_score, until_stale: skip_filter || skip_score, ..Prepared::default() }
    }
}

/// The plugin; it has no arguments.
#[derive(Debug, Default)]
pub struct TaintToleration {
    mirror: Mirror,
    classes: HashMap<u32, Class>,
}

impl TaintToleration {
    fn each<T>(&self, class: u32, f: impl FnOnce(&[Verdict], &[u32]) -> Vec<T>) -> Vec<T> {
        let verdicts = self.classes.get(&class).map_or(&[][..], |c| &c.verdicts);
        f(verdicts, self.mirror.u32(column::TAINTS))
    }
}

impl BatchPlugin for TaintToleration {
    fn new(_args: &[u8]) -> Result<Self, String> {
        Ok(Self::default())
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        let full = delta.full;
        self.mirror.apply(delta);
        let mut stale = Vec::new();
        for (number, class) in &mut self.classes {
            let before = class.prepared();
            if full {
                class.verdicts.clear();
            }
            class.extend(self.mirror.taint_sets());
            if class.prepared() != before {
                stale.push(*number);
            }
        }
        Synced { checksum: self.mirror.checksum(), stale: stale.into() }
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        let tolerations = pod.pointer("/spec/tolerations").cloned().unwrap_or(Value::Null);
        let mut entry = Class { tolerations, verdicts: Vec::new() };
        entry.extend(self.mirror.taint_sets());
        let prepared = entry.prepared();
        self.classes.insert(class, entry);
        Ok(prepared)
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let slots = self.mirror.slots();
        self.each(class, |verdicts, sets| {
            let fits = |set: &u32| verdicts.get(*set as usize).is_some_and(|v| v.fits);
            Asked::new(rows, slots).mask(|slot| sets.get(slot).is_some_and(fits))
        })
    }

    fn score_raw(&mut self, class: u32, rows: &[u32]) -> Vec<i64> {
        let slots = self.mirror.slots();
        self.each(class, |verdicts, sets| {
            let count = |set: &u32| verdicts.get(*set as usize).map_or(0, |v| v.intolerable);
            Asked::new(rows, slots).map(|slot| sets.get(slot).map_or(0, count))
        })
    }

    fn explain(&mut self, _class: u32, rows: &[u32]) -> Explanation {
        let mut explanation = Explanation::default();
        for _ in rows {
            explanation.because(Reason::unresolvable("node(s) had untolerated taint(s)"));
            explanation.end_row();
        }
        explanation
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::scheduler::dictionary;
    use orlop_sdk::scheduler::testing::{Bench, Nodes};
    use orlop_sdk::serde_json::json;

    fn bench(tolerations: Value) -> Bench<TaintToleration> {
        let sets = [
            "[]",
            r#"[{"key":"a","value":"1","effect":"NoSchedule"}]"#,
            r#"[{"key":"a","value":"1","effect":"PreferNoSchedule"},{"key":"b","value":"","effect":"PreferNoSchedule"}]"#,
            r#"[{"key":"b","value":"","effect":"NoExecute"}]"#,
        ];
        let nodes =
            Nodes::new(4).dictionary(dictionary::TAINT_SETS, &sets).u32(column::TAINTS, &[0, 1, 2, 3]);
        Bench::new(&json!({}), nodes, &json!({"spec": {"tolerations": tolerations}})).unwrap()
    }

    #[test]
    fn hard_taints_filter_and_soft_ones_count() {
        let mut plain = bench(json!([]));
        assert_eq!(plain.fits(4), [true, false, true, false]);
        assert_eq!(plain.plugin.score_raw(1, &[]), [0, 0, 2, 0]);
        assert_eq!(plain.reasons(1), ["node(s) had untolerated taint(s)"]);
    }

    #[test]
    fn it_rejects_nothing_while_everything_is_tolerated() {
        let sets = |sets: &[&str], numbers: &[u32]| {
            Nodes::new(1).dictionary(dictionary::TAINT_SETS, sets).u32(column::TAINTS, numbers)
        };
        let mut bench: Bench<TaintToleration> =
            Bench::new(&json!({}), sets(&["[]"], &[0]), &json!({})).unwrap();
        assert!(bench.prepared.skip_filter && bench.prepared.skip_score);
        let news =
            Delta { full: false, ..sets(&["[]", r#"[{"key":"a","effect":"NoSchedule"}]"#], &[1]).delta() };
        assert_eq!(bench.plugin.sync(news).stale, vec![1].into());
        let prepared = bench.plugin.prepare(1, &json!({})).unwrap();
        assert!(!prepared.skip_filter && prepared.skip_score);
        assert_eq!(bench.fits(1), [false]);
        let soft = r#"[{"key":"a","effect":"PreferNoSchedule"}]"#;
        let news = Delta {
            full: false,
            ..sets(&["[]", r#"[{"key":"a","effect":"NoSchedule"}]"#, soft], &[2]).delta()
        };
        assert_eq!(bench.plugin.sync(news).stale, vec![1].into());
        assert!(!bench.plugin.prepare(1, &json!({})).unwrap().skip_score);
        assert_eq!(bench.plugin.score_raw(1, &[0]), [1]);
    }

    #[test]
    fn tolerations_by_operator_key_value_and_effect() {
        for (toleration, fits) in [
            (json!({"operator": "Exists"}), [true, true, true, true]),
            (json!({"key": "a", "operator": "Exists"}), [true, true, true, false]),
            (json!({"key": "a", "value": "1"}), [true, true, true, false]),
            (json!({"key": "a", "value": "2"}), [true, false, true, false]),
            (json!({"key": "a", "value": "1", "effect": "NoExecute"}), [true, false, true, false]),
            (json!({"key": "b", "operator": "Equal", "effect": "NoExecute"}), [true, false, true, true]),
        ] {
            assert_eq!(bench(json!([toleration])).fits(4), fits, "{toleration}");
        }
        assert_eq!(bench(json!([{"key": "a", "operator": "Exists"}])).plugin.score_raw(1, &[2]), [1]);
    }
}
