//! Packs the devices of ResourceClaims by best fit: first the fullest device that suffices, and then the fullest node.
//!
//! Nodes are scored without evaluating selectors, which would need a CEL interpreter. DynamicResources still filters the
//! nodes and offers only matching devices, so that can only make a score inexact.

use orlop_claims::{BUDGET, PodClaims, RowCache, Tracker};
use orlop_devices::{Demand, Selectors};
use orlop_sdk::scheduler::{Asked, Mirror, Node, OfferedDevice};
use std::collections::HashMap;

/// What is left of the chosen device weighs this much more than what is left of the whole node.
const DEVICE_WEIGHT: f64 = 1000.0;

/// The devices of the cluster, and the classes that have claims.
pub(crate) struct Claims {
    pub(crate) tracker: Tracker,
    pub(crate) classes: HashMap<u32, PodClaims>,
    cache: RowCache<Option<i64>>,
}

impl Default for Claims {
    fn default() -> Self {
        Self {
            tracker: Tracker::new(Selectors::ignored()),
            classes: HashMap::new(),
            cache: RowCache::default(),
        }
    }
}

impl Claims {
    /// Whether a class gets its GPUs through a claim on nodes without a device plugin.
    pub(crate) fn backs_gpus(&self, class: u32) -> bool {
        self.classes.get(&class).is_some_and(|pod| pod.extended.is_some())
    }

    /// Returns the raw score of each row on which the class needs devices, or nothing if it has no claims.
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    pub(crate) fn scores(&mut self, class: u32, mirror: &Mirror, rows: &[u32]) -> Vec<Option<i64>> {
        let Some(pod) = self.classes.get(&class) else { return Vec::new() };
        let Ok(needs) = self.tracker.needs(pod, mirror) else { return Vec::new() };
        let (cached, mut budget) = (self.cache.rows(&needs, mirror.slots()), BUDGET);
        Asked::new(rows, mirror.slots()).map(|slot| {
            let (node, version, cell) =
                (Node::new(mirror, slot), self.tracker.version(slot), cached.get_mut(slot)?);
            if let Some((_, score)) = cell.filter(|(known, _)| *known == version) {
                return score;
            }
            let demands = self.tracker.demands(pod, &needs, &node).unwrap_or_default();
            let demands: Vec<&Demand> = demands.iter().map(AsRef::as_ref).collect();
            let candidates = self.tracker.allocator(&node, true).candidates(&demands, &mut budget);
            let of_device = candidates.iter().map(|it| 1.0 - it.fullness().1).fold(1.0, f64::min);
            let of_node: f64 = candidates.iter().map(|it| 1.0 - it.fullness().0).sum();
            let score = (-1000.0 * (DEVICE_WEIGHT * of_device + of_node)) as i64;
            cell.insert((version, (!demands.is_empty()).then_some(score))).1
        })
    }
}

/// Prefers the device that is the fullest afterwards, and among equals, one that is in use already.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is from 0 to 99")]
pub(crate) fn score_device(device: &OfferedDevice) -> u8 {
    (device.used_after.clamp(0.0, 1.0) * 99.0) as u8 + u8::from(device.used > 0.0)
}
