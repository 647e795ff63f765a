//! LicenceCount: a pod with the annotation `licence: NAME` is placed only while fewer such pods are placed in the
//! cluster than the configured number of licences.
//!
//! The plugin derives its counts from the column `node.pods`. The host adds a pod there as soon as its node is chosen,
//! and removes it when it terminates or its binding fails. The counts are therefore correct at every call, and after a
//! restart.

mod usage;

use orlop_sdk::scheduler::{Asked, BatchPlugin, Delta, Explanation, Mirror, Prepared, Reason, Stale, Synced};
use orlop_sdk::serde::Deserialize;
use orlop_sdk::serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use usage::Usage;

#[derive(Default, Deserialize)]
#[serde(crate = "orlop_sdk::serde", deny_unknown_fields, default)]
struct Arguments {
    /// The number of licences, by name. An unlisted licence has none.
    licences: BTreeMap<String, u64>,
}

/// The plugin.
pub struct LicenceCount {
    arguments: Arguments,
    mirror: Mirror,
    usage: Usage,
    /// The licence that each class needs.
    classes: HashMap<u32, String>,
}

/// Returns the licence that a pod, or a placed pod's entry, needs.
fn licence(pod: &Value) -> Option<&str> {
    pod.pointer("/metadata/annotations/licence").and_then(Value::as_str)
}

impl LicenceCount {
    fn total(&self, licence: &str) -> u64 {
        self.arguments.licences.get(licence).copied().unwrap_or(0)
    }

    fn is_free(&self, licence: &str) -> bool {
        self.usage.used(licence) < self.total(licence)
    }
}

impl BatchPlugin for LicenceCount {
    fn new(args: &[u8]) -> Result<Self, String> {
        let arguments = orlop_sdk::parse_config(args)?;
        let (mirror, usage, classes) = (Mirror::default(), Usage::default(), HashMap::new());
        Ok(Self { arguments, mirror, usage, classes })
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        let was: Vec<(u32, bool)> = self.classes.iter().map(|(c, name)| (*c, self.is_free(name))).collect();
        if delta.full {
            self.usage = Usage::default();
        }
        let before = self.mirror.exchange(delta);
        self.usage.update(&before, &self.mirror, licence);
        // Taking the last licence, or releasing one, affects every node, not only those in the delta.
        let turned = |(class, was): (u32, bool)| {
            let name = self.classes.get(&class)?;
            (self.is_free(name) != was).then_some(class)
        };
        let stale: Vec<u32> = was.into_iter().filter_map(turned).collect();
        Synced { checksum: self.mirror.checksum(), stale: Stale::from(stale) }
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        self.classes.remove(&class);
        let Some(licence) = licence(pod) else { return Ok(Prepared::skip()) };
        if self.total(licence) == 0 {
            let reason = format!("the cluster has no licence {licence}");
            return Ok(Prepared::reject(Reason::unresolvable(reason)));
        }
        self.classes.insert(class, licence.to_owned());
        Ok(Prepared::default())
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let free = self.classes.get(&class).is_some_and(|name| self.is_free(name));
        Asked::new(rows, self.mirror.slots()).mask(|slot| free && self.mirror.is_live(slot))
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Explanation {
        let mut explanation = Explanation::default();
        for _ in rows {
            if let Some(name) = self.classes.get(&class).filter(|name| !self.is_free(name)) {
                // Preempting a pod that holds one would help; `overlay` shows on which nodes.
                explanation.because(Reason::new(format!("no free licence {name}")));
            }
            explanation.end_row();
        }
        explanation
    }

    // Counts as if one node had different pods: the total, minus the node's current pods, plus its hypothetical ones.
    fn overlay(&mut self, class: u32, delta: Delta) -> Vec<u64> {
        let Some(name) = self.classes.get(&class) else { return vec![0; delta.rows.len().div_ceil(64)] };
        let count = |mirror: &Mirror, slot| {
            mirror.pods(slot).filter(|pod| licence(pod) == Some(name.as_str())).count() as u64
        };
        let now: HashMap<usize, u64> =
            delta.rows.iter().map(|slot| (*slot as usize, count(&self.mirror, *slot as usize))).collect();
        let (used, total) = (self.usage.used(name), self.total(name));
        self.mirror.overlay(delta, |mirror, slot| {
            let elsewhere = used.saturating_sub(now.get(&slot).copied().unwrap_or(0));
            mirror.is_live(slot) && elsewhere + count(mirror, slot) < total
        })
    }
}

orlop_sdk::export_scheduler!(LicenceCount);

#[cfg(test)]
mod tests;
