//! Numbers the resources that queues and queued pods name, and converts their amounts.

use crate::resources::amount;
use crate::table::{Footprint, NodeTable, Slot};
use orlop_apimachinery::quantity::{Format, Quantity};
use orlop_batch::Quantities;
use orlop_sdk::planner::{Amounts, Capacity};

const FIXED: [&str; 4] = ["cpu", "memory", "ephemeral-storage", "pods"];
/// Users can invent resource names. A job's further ones are left to the filters, so that amounts stay short.
const MAX_RESOURCES_OF_PODS: usize = 64;

/// See the module.
pub(super) struct Resources {
    names: Vec<String>,
}

impl Default for Resources {
    fn default() -> Self {
        Self { names: FIXED.map(str::to_owned).into() }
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

    /// Returns the listed resources with their amounts, or the name of one whose quantity is invalid.
    pub(super) fn parse(&mut self, list: &Quantities) -> Result<Vec<(usize, i64)>, String> {
        let parse =
            |(name, quantity): (&String, _)| Ok((self.number(name), amount(name, quantity).ok_or(name)?));
        list.iter().map(parse).collect()
    }

    pub(super) fn quantities(&self, amounts: &Amounts) -> Quantities {
        let quantity = |(resource, amount): (usize, i64)| {
            let name = self.names.get(resource)?;
            let quantity = match name.as_str() {
                "cpu" => Quantity::from_milli(amount, Format::DecimalSi),
                _ if orlop_batch::unit(name) > 1.0 => Quantity::new(amount, Format::BinarySi),
                _ => Quantity::new(amount, Format::DecimalSi),
            };
            Some((name.clone(), quantity.to_string().into()))
        };
        amounts.iter().filter_map(quantity).collect()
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
