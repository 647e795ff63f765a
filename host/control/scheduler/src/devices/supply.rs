//! The published devices, and how much of them a claim can get.

use super::accounting::{ByClass, WHOLE, find_request};
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::Object;
use orlop_devices::api::{DeviceRequestAllocationResult, Quantities, ResourceClaimSpec, ResourceSliceSpec};
use orlop_devices::{Allocator, Candidate, Classes, Inventory, NodeRef};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The number of cached claim specs at which all are dropped.
const MAX_OFFERS: usize = 64;
/// What the selectors of one claim may cost: in total, and in addition for each node.
const BUDGET: u64 = 100_000;
const BUDGET_PER_NODE: u64 = 1000;
/// With less than this left, the allocator may have skipped devices.
const MIN_BUDGET: u64 = 100;

/// The most that a claim can get on a node, and the nodes with that result.
pub(super) type Offers = BTreeMap<ByClass, Vec<Slot>>;

/// The devices of a class.
#[derive(Clone, Copy, Default)]
pub(super) struct Published {
    pub(super) all: i64,
    pub(super) shareable: i64,
}

/// What a ResourceSlice adds to the totals.
#[derive(Default)]
struct Slice {
    published: BTreeMap<String, Published>,
    /// Each as `driver/pool/device`.
    shareable: Vec<String>,
    spans_nodes: bool,
}

/// See the module.
#[derive(Default)]
pub(super) struct Supply {
    /// The `spec` of each ResourceSlice.
    specs: HashMap<String, Box<[u8]>>,
    /// The slices that have yet to be counted. A cluster without queues never does that.
    uncounted: BTreeSet<String>,
    counted: HashMap<String, Slice>,
    published: BTreeMap<String, Published>,
    /// The capacities of the shareable devices, by device and slice.
    capacities: BTreeMap<(String, String), Quantities>,
    /// The number of slices that are not tied to one node.
    spanning: i64,
    /// It has no allocations.
    idle: Inventory,
    offers: HashMap<Box<[u8]>, Option<Offers>>,
}

/// Converts a part of a device. It is rounded down so that three thirds fit a limit of one, but never to nothing.
fn thousandths(part: f64) -> i64 {
    ((part * WHOLE as f64 + 1e-6) as i64).clamp(1, WHOLE)
}

impl Supply {
    pub(super) fn set_slice(&mut self, name: &str, object: Option<&Object>) {
        self.uncount(name);
        self.forget_offers();
        self.specs.remove(name);
        self.uncounted.remove(name);

        if let Some(spec) = object.and_then(|object| object.part("spec")) {
            self.specs.insert(name.to_owned(), (*spec).into());
            self.uncounted.insert(name.to_owned());
        }
    }

    pub(super) fn classes_changed(&mut self) {
        let specs = std::mem::take(&mut self.specs);
        *self = Self { uncounted: specs.keys().cloned().collect(), specs, ..Self::default() };
    }

    pub(super) fn forget_offers(&mut self) {
        self.offers.clear();
    }

    fn add(&mut self, slice: &Slice, sign: i64) {
        self.spanning += sign * i64::from(slice.spans_nodes);
        for (class, count) in &slice.published {
            let total = self.published.entry(class.clone()).or_default();
            total.all += sign * count.all;
            total.shareable += sign * count.shareable;
        }
    }

    fn uncount(&mut self, name: &str) {
        let Some(slice) = self.counted.remove(name) else { return };
        self.add(&slice, -1);
        self.idle.set_slice(name, None);
        for id in slice.shareable {
            self.capacities.remove(&(id, name.to_owned()));
        }
    }

    /// Counts the new slices. It must precede the queries below.
    pub(super) fn refresh(&mut self, classes: &mut Classes) {
        for name in std::mem::take(&mut self.uncounted) {
            match self.specs.get(&name).map(|spec| serde_json::from_slice(spec)) {
                Some(Ok(spec)) => self.count(name, spec, classes),
                Some(Err(error)) => {
                    tracing::warn!(name, %error, "cannot read a ResourceSlice; its devices cannot be allocated");
                }
                None => {}
            }
        }
        _ = self.idle.take_changed();
    }

    fn count(&mut self, name: String, spec: ResourceSliceSpec, classes: &mut Classes) {
        let mut slice = Slice { spans_nodes: spec.node_name.is_empty(), ..Slice::default() };
        for device in &spec.devices {
            for class in classes.of_device(&spec.driver, device) {
                let count = slice.published.entry(class).or_default();
                count.all += 1;
                count.shareable += i64::from(device.allow_multiple_allocations);
            }

            if device.allow_multiple_allocations {
                let id = format!("{}/{}/{}", spec.driver, spec.pool.name, device.name);
                let capacities = device.capacity.iter().map(|(name, it)| (name.clone(), it.value));
                self.capacities.insert((id.clone(), name.clone()), capacities.collect());
                slice.shareable.push(id);
            }
        }

        self.add(&slice, 1);
        self.idle.set_slice(&name, Some(spec));
        self.counted.insert(name, slice);
    }

    pub(super) fn published(&self, class: &str) -> Published {
        self.published.get(class).copied().unwrap_or_default()
    }

    pub(super) const fn spans_nodes(&self) -> bool {
        self.spanning > 0
    }

    /// Returns how much of its device an allocation holds, or `None` for a share of an unknown device.
    pub(super) fn held(&self, result: &DeviceRequestAllocationResult) -> Option<i64> {
        if result.share_id.is_none() || result.consumed_capacity.is_empty() {
            return Some(WHOLE);
        }

        let id = format!("{}/{}/{}", result.driver, result.pool, result.device);
        let next = self.capacities.range((id.clone(), String::new())..).next();
        let (_, capacities) = next.filter(|((device, _), _)| *device == id)?;
        let parts = result.consumed_capacity.iter().map(|(name, consumed)| {
            capacities.get(name).map_or(1.0, |all| consumed.approximate() / all.approximate())
        });
        Some(thousandths(parts.fold(0.0, f64::max)))
    }

    /// Returns what the nodes can give a claim, or `None` if that cannot be determined. `json` is the text of `spec`.
    pub(super) fn offers(
        &mut self,
        json: &[u8],
        spec: &ResourceClaimSpec,
        classes: &mut Classes,
        table: &NodeTable,
    ) -> Option<&Offers> {
        if self.offers.len() >= MAX_OFFERS {
            self.forget_offers();
        }

        let survey = || {
            let demand = classes.resolve(str::from_utf8(json).ok()?).ok()?;
            let mut offers = Offers::new();
            let mut budget = BUDGET;
            for slot in table.live_slots() {
                budget += BUDGET_PER_NODE;
                let node = NodeRef { name: table.name(slot)?, label: &|key| table.label(slot, key) };
                let candidates = Allocator::new(&self.idle, node, true).candidates(&[&demand], &mut budget);
                if budget < MIN_BUDGET {
                    return None;
                }
                if let Some(most) = most(spec, &candidates) {
                    offers.entry(most).or_default().push(slot);
                }
            }
            Some(offers)
        };
        self.offers.entry(json.into()).or_insert_with(survey).as_ref()
    }
}

/// Returns the most that a claim can get of a node's candidates, or `None` if one of its requests has none.
fn most(spec: &ResourceClaimSpec, candidates: &[Candidate<'_>]) -> Option<ByClass> {
    let part = |it: &Candidate<'_>| if it.wanted.is_empty() { WHOLE } else { thousandths(it.fullness().1) };

    let mut by_request: BTreeMap<&str, ByClass> = BTreeMap::new();
    for candidates in candidates.chunk_by(|a, b| a.request == b.request) {
        let name = candidates.first()?.request;
        let request = find_request(spec, name)?;
        let amounts = by_request.entry(name.split('/').next()?).or_default();
        if !request.admin_access {
            let mut parts: Vec<i64> = candidates.iter().map(part).collect();
            parts.sort_unstable();
            let most = amounts.entry(request.device_class_name.clone()).or_default();
            *most = parts.iter().rev().take(request.max_count()).sum::<i64>().max(*most);
        }
    }

    let mut total = ByClass::new();
    for request in &spec.devices.requests {
        for (class, amount) in by_request.remove(request.name.as_str())? {
            *total.entry(class).or_default() += amount;
        }
    }
    Some(total)
}
