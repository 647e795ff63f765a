//! Numbers the resources that queues and queued pods name, and converts their amounts.
//!
//! Amounts are integers, and planners take those of a device for whole devices. The first pod with a fraction of a device
//! therefore adds a second resource, in thousandths. In the host it has only the fractions. For a planner it has the whole
//! devices too, and the same limits, guarantees and budgets. Users see only the sum, under the first resource's name.

use crate::devices::{ByResource, WHOLE};
use crate::resources::amount;
use crate::table::{Footprint, NodeTable, Slot};
use orlop_apimachinery::protocol::planner::{Amounts, Budget, Capacity, Changes};
use orlop_apimachinery::quantity::{Format, Quantity};
use orlop_batch::{Hours, Quantities};
use std::collections::BTreeMap;

const FIXED: [&str; 4] = ["cpu", "memory", "ephemeral-storage", "pods"];
/// Users can invent resource names. A job's further ones are left to the filters, so that amounts stay short.
const MAX_RESOURCES_OF_PODS: usize = 64;

/// See the module.
pub(super) struct Resources {
    names: Vec<String>,
    /// For each resource in thousandths, the one in whole devices.
    wholes: BTreeMap<usize, usize>,
}

impl Default for Resources {
    fn default() -> Self {
        Self { names: FIXED.map(str::to_owned).into(), wholes: BTreeMap::new() }
    }
}

impl Resources {
    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    pub(super) fn number(&mut self, name: &str) -> usize {
        self.position(name).unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        })
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }

    /// Returns the requests of a pod.
    pub(super) fn of_pod(&mut self, pod: &Footprint, table: &NodeTable) -> Amounts {
        let mut amounts = Amounts(vec![pod.cpu, pod.memory, pod.ephemeral_storage, 1]);
        for (name, units) in &pod.extended {
            let is_offered =
                || table.resource(name).is_some_and(|(all, _)| all.iter().any(|units| *units > 0));
            if self.names.len() < MAX_RESOURCES_OF_PODS || self.position(name).is_some() || is_offered() {
                *amounts.entry(self.number(name)) = *units;
            }
        }
        amounts
    }

    pub(super) fn of_devices(&mut self, devices: &ByResource) -> Amounts {
        let mut amounts = Amounts::default();
        for (name, thousandths) in devices {
            let whole = self.number(name);
            *amounts.entry(whole) = thousandths / WHOLE;
            if thousandths % WHOLE > 0 {
                // No valid resource name has a space, and this one reads well in a planner's messages.
                let fraction = self.number(&format!("thousandths of {name}"));
                self.wholes.insert(fraction, whole);
                *amounts.entry(fraction) = thousandths % WHOLE;
            }
        }
        amounts
    }

    /// Returns the resources that are in thousandths of a device.
    pub(super) fn fractions(&self) -> impl Iterator<Item = usize> {
        self.wholes.keys().copied()
    }

    /// Returns the resource under which users see a resource.
    pub(super) fn whole(&self, resource: usize) -> usize {
        self.wholes.get(&resource).copied().unwrap_or(resource)
    }

    /// Returns the amount of a resource in thousandths, with the fractions of its devices.
    pub(super) fn thousandths(&self, amounts: &Amounts, resource: usize) -> i64 {
        let fraction = self.fractions().find(|it| self.whole(*it) == resource);
        thousandths(amounts.get(resource), fraction.map_or(0, |it| amounts.get(it)))
    }

    /// Returns amounts without fractions of devices.
    pub(super) fn rounded_up(&self, amounts: &Amounts) -> Amounts {
        let mut rounded = amounts.clone();
        for (fraction, whole) in &self.wholes {
            let devices = (std::mem::take(rounded.entry(*fraction)) + WHOLE - 1) / WHOLE;
            *rounded.entry(*whole) = amounts.get(*whole).saturating_add(devices);
        }
        rounded
    }

    /// Converts amounts times hours, by resource, to the units that users see.
    pub(super) fn hours(&self, by_resource: &[f64]) -> Hours {
        let mut sums = Hours::new();
        for (resource, hours) in by_resource.iter().enumerate().filter(|(_, hours)| **hours > 0.0) {
            let Some(name) = self.names.get(self.whole(resource)) else { continue };
            let unit =
                if self.wholes.contains_key(&resource) { WHOLE as f64 } else { orlop_batch::unit(name) };
            *sums.entry(name.clone()).or_default() += hours / unit;
        }
        sums
    }

    /// Adds the whole devices to the resources in thousandths.
    pub(super) fn for_planner(&self, mut changes: Changes) -> Changes {
        for (fraction, whole) in &self.wholes {
            add_to_amounts(&mut changes, *whole, *fraction);
            add_to_queues(&mut changes, *whole, *fraction);
        }
        changes
    }

    /// Returns the listed resources with their amounts, or the name of one whose quantity is invalid.
    pub(super) fn parse(&mut self, list: &Quantities) -> Result<Vec<(usize, i64)>, String> {
        let parse =
            |(name, quantity): (&String, _)| Ok((self.number(name), amount(name, quantity).ok_or(name)?));
        list.iter().map(parse).collect()
    }

    pub(super) fn quantities(&self, amounts: &Amounts) -> Quantities {
        let quantity = |(resource, amount): (usize, i64)| {
            let name = self.names.get(resource)?;
            let fraction =
                self.fractions().find(|it| self.whole(*it) == resource).map_or(0, |it| amounts.get(it));
            let quantity = match name.as_str() {
                _ if fraction > 0 => {
                    Quantity::from_milli(thousandths(amounts.get(resource), fraction), Format::DecimalSi)
                }
                "cpu" => Quantity::from_milli(amount, Format::DecimalSi),
                _ if orlop_batch::unit(name) > 1.0 => Quantity::new(amount, Format::BinarySi),
                _ => Quantity::new(amount, Format::DecimalSi),
            };
            Some((name.clone(), quantity.to_string().into()))
        };
        self.rounded_up(amounts).iter().filter_map(quantity).collect()
    }

    /// Sums up the resources of these nodes.
    pub(super) fn capacity(&self, table: &NodeTable, slots: impl Iterator<Item = Slot> + Clone) -> Capacity {
        let mut capacity = Capacity::default();
        for (resource, name) in self.names.iter().enumerate() {
            let Some((allocatable, requested)) = table.resource(name) else { continue };
            let (mut total, mut free, mut largest) = (0_i64, 0_i64, 0_i64);
            for slot in slots.clone() {
                let of = |column: &[i64]| column.get(slot as usize).copied().unwrap_or(0);
                total = total.saturating_add(of(allocatable));
                free = free.saturating_add(of(allocatable).saturating_sub(of(requested)).max(0));
                largest = largest.max(of(allocatable));
            }
            *capacity.allocatable.entry(resource) = total;
            *capacity.free.entry(resource) = free;
            *capacity.largest.entry(resource) = largest;
        }
        capacity
    }
}

/// Returns the amounts of the extended resources.
pub(super) fn devices(amounts: &Amounts) -> impl Iterator<Item = (usize, i64)> {
    amounts.iter().filter(|(resource, _)| *resource >= FIXED.len())
}

/// Returns the request that is most likely to keep a pod waiting: a device, or else its CPUs.
pub(super) fn scarcest(requests: &Amounts) -> Option<(usize, i64)> {
    devices(requests).last().or_else(|| requests.iter().next())
}

fn thousandths(whole: i64, fraction: i64) -> i64 {
    whole.saturating_mul(WHOLE).saturating_add(fraction).max(0)
}

fn add_to_amounts(changes: &mut Changes, whole: usize, fraction: usize) {
    let Capacity { allocatable, free, largest, .. } = &mut changes.capacity;
    let groups = changes.groups.iter_mut().map(|group| &mut group.requests);
    let accounts = changes.accounts.iter_mut().map(|account| &mut account.allocated);
    let windows = changes.reservations.iter_mut().flatten().map(|window| &mut window.allocatable);
    for amounts in [allocatable, free, largest].into_iter().chain(groups).chain(accounts).chain(windows) {
        *amounts.entry(fraction) = thousandths(amounts.get(whole), amounts.get(fraction));
    }

    // The largest whole number and the largest fraction can belong to different pods.
    for group in &mut changes.groups {
        let most = thousandths(group.largest.get(whole), group.largest.get(fraction));
        *group.largest.entry(fraction) = most.min(group.requests.get(fraction));
    }

    for day in changes.accounts.iter_mut().flat_map(|account| &mut account.days) {
        day.hours.resize(day.hours.len().max(whole.max(fraction) + 1), 0.0);
        day.hours[fraction] += day.hours[whole] * WHOLE as f64;
    }
}

fn add_to_queues(changes: &mut Changes, whole: usize, fraction: usize) {
    for queue in changes.queues.iter_mut().flatten() {
        for list in [&mut queue.guaranteed, &mut queue.limit, &mut queue.user_limit] {
            let found = list.iter().find(|(resource, _)| *resource == whole);
            list.extend(found.map(|(_, amount)| (fraction, thousandths(*amount, 0))));
        }

        let scale = |it: &Budget| Budget {
            resource: fraction,
            hours: (it.hours * WHOLE as f64).min(f64::MAX),
            ..it.clone()
        };
        let budgets: Vec<Budget> =
            queue.budgets.iter().filter(|it| it.resource == whole).map(scale).collect();
        queue.budgets.extend(budgets);
    }
}
