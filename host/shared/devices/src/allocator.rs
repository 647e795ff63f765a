//! Finds devices for claims on one node.
//!
//! Each alternative of each request is first compared with each device alone. The search then combines the candidates.
//! Both are charged to a budget, so that no claim can stall the scheduler.

mod search;
mod solution;
mod unsatisfied;

pub use solution::Solution;
pub use unsatisfied::{Cause, Unsatisfied};

use crate::capacity::consumption;
use crate::classes::{Alternative, Demand};
use crate::inventory::{Hold, Inventory, Located, NodeRef, Pool, counters};
use crate::selectors::SelectorError;
use orlop_apimachinery::Quantity;
use orlop_apimachinery::toleration::{Taint, any_tolerates};
use std::collections::BTreeMap;

/// What a search may cost for each device and node, in addition to the caller's budget. Ordinary claims need no more.
const ALLOWANCE_PER_DEVICE: u64 = 200;
const ALLOWANCE_PER_NODE: u64 = 500;

/// The address of a pool, and the names of a counter set and a counter.
type CounterKey<'a> = (*const Pool, (&'a str, &'a str));

/// A device that could serve a request.
#[derive(Clone)]
pub struct Candidate<'a> {
    pub located: Located<'a>,
    /// `request`, or `request/subrequest`.
    pub request: &'a str,
    /// For a device that allows multiple allocations, what other claims consume of each capacity, in the device's order.
    pub consumed: Vec<Quantity>,
    /// What the request would consume, in the same order.
    pub wanted: Vec<Quantity>,
    /// Its position among the node's devices.
    position: usize,
    is_held: bool,
    /// The failure of a selector. As in Kubernetes, it counts only if the search reaches this device.
    error: Option<Box<Unsatisfied>>,
}

impl Candidate<'_> {
    /// Returns the part of the device, from 0 to 1, that is in use without and with the request. The fullest capacity
    /// counts.
    #[must_use]
    pub fn fullness(&self) -> (f64, f64) {
        if !self.located.device.allow_multiple_allocations {
            return (0.0, 1.0);
        }
        let amounts = self.located.device.capacity.values().zip(&self.consumed).zip(&self.wanted);
        amounts.fold((0.0, 0.0), |(before, after), ((capacity, consumed), wanted)| {
            let part = |amount: Quantity| amount.approximate() / capacity.value.approximate();
            (part(*consumed).max(before), part(consumed.add(*wanted)).max(after))
        })
    }
}

/// The candidates for an alternative, and how many of them it needs.
struct Choices<'a> {
    candidates: Vec<Candidate<'a>>,
    count: usize,
}

/// The devices of one node.
pub struct Allocator<'a> {
    /// In the order in which they are tried.
    devices: Vec<Located<'a>>,
    /// What the allocated devices leave of the shared counters.
    counters: BTreeMap<CounterKey<'a>, Quantity>,
    /// The first pool that cannot be used.
    broken: Option<Unsatisfied>,
    ignores_leaving: bool,
}

impl<'a> Allocator<'a> {
    /// Collects a node's devices. With `ignores_leaving`, claims that are about to be deallocated hold nothing.
    #[must_use]
    pub fn new(inventory: &'a Inventory, node: NodeRef<'_>, ignores_leaving: bool) -> Self {
        let mut this = Self { devices: Vec::new(), counters: BTreeMap::new(), broken: None, ignores_leaving };
        let mut slow = Vec::new();
        for (id, pool) in inventory.pools_for(node.name) {
            let devices: Vec<_> = pool.devices().filter(|device| device.is_on(node)).collect();
            match pool.problem() {
                _ if devices.is_empty() => {}
                Some(problem) => {
                    let (driver, problem) = (id.driver.clone(), problem.clone());
                    this.broken.get_or_insert(Unsatisfied::Pool { driver, problem });
                }
                None => {
                    this.count(pool);
                    // Devices that must be attached before the binding come last.
                    let is_slow = devices.iter().any(|it| !it.device.binding_conditions.is_empty());
                    if is_slow { &mut slow } else { &mut this.devices }.extend(devices);
                }
            }
        }
        this.devices.extend(slow);
        this
    }

    fn count(&mut self, pool: &'a Pool) {
        self.counters
            .extend(counters(pool.counter_sets()).map(|(name, all)| ((&raw const *pool, name), all)));
        for located in pool.devices().filter(|it| !it.device.consumes_counters.is_empty()) {
            if self.holds(located).next().is_some() {
                for (key, amount) in consumed_counters(located) {
                    self.counters.entry(key).and_modify(|left| *left = left.sub(amount));
                }
            }
        }
    }

    /// Tries these devices first, in this order. Each is `driver/pool/device`.
    #[must_use]
    pub fn preferring(mut self, preferred: &[String]) -> Self {
        if !preferred.is_empty() {
            self.devices.sort_by_cached_key(|device| {
                let id = device.id();
                preferred.iter().position(|it| *it == id).unwrap_or(usize::MAX)
            });
        }
        self
    }

    /// Finds devices for all claims together, and subtracts any unusual cost from `budget`.
    ///
    /// # Errors
    /// Why the node cannot satisfy the claims.
    pub fn allocate(&self, claims: &[&'a Demand], budget: &mut u64) -> Result<Solution<'a>, Unsatisfied> {
        let mut left =
            budget.saturating_add(ALLOWANCE_PER_NODE + ALLOWANCE_PER_DEVICE * self.devices.len() as u64);
        // A single request usually gets its first candidates, which saves evaluating selectors for the other devices.
        let is_quick = matches!(claims, [only] if only.requests.len() == 1 && !only.has_alternatives());
        let result = match search::run(self, claims, is_quick, &mut left) {
            Err(Unsatisfied::Together | Unsatisfied::Constraint(_)) if is_quick => {
                search::run(self, claims, false, &mut left)
            }
            result => result,
        };
        *budget = left.min(*budget);
        result.map_err(|reason| match (&reason, &self.broken) {
            (
                Unsatisfied::Request { cause: Cause::NoDevices | Cause::NoMatch | Cause::TooFew, .. },
                Some(broken),
            ) => broken.clone(),
            _ => reason,
        })
    }

    /// Returns the devices that could serve each request, regardless of the other requests.
    pub fn candidates(&self, claims: &[&'a Demand], budget: &mut u64) -> Vec<Candidate<'a>> {
        let alternatives = claims.iter().flat_map(|claim| claim.requests.iter().flatten());
        let choices = alternatives.filter_map(|alternative| self.choices(alternative, false, budget).ok());
        choices.flat_map(|it| it.candidates).filter(|it| it.error.is_none()).collect()
    }

    fn holds(&self, located: Located<'a>) -> impl Iterator<Item = &'a Hold> + use<'a> {
        let ignores_leaving = self.ignores_leaving;
        located.holds().iter().filter(move |hold| !(hold.is_leaving && ignores_leaving))
    }

    /// Returns the candidates for an alternative, or why there are too few. With `is_quick`, it returns only as many
    /// as it needs.
    fn choices(
        &self,
        alternative: &'a Alternative,
        is_quick: bool,
        budget: &mut u64,
    ) -> Result<Choices<'a>, Unsatisfied> {
        let count = alternative.request.exact_count();
        if let (None, Some(broken)) = (count, &self.broken) {
            return Err(broken.clone());
        }
        let (mut candidates, mut causes) = (Vec::new(), Vec::new());
        for (position, located) in self.devices.iter().copied().enumerate() {
            if is_quick && count == Some(candidates.len()) {
                break;
            }
            *budget = budget
                .checked_sub(1 + alternative.selectors.len() as u64)
                .ok_or(Unsatisfied::TooExpensive)?;
            let error = match selects(alternative, located, budget) {
                Ok(false) => continue,
                Ok(true) => None,
                Err(error) if count.is_none() || error == Unsatisfied::TooExpensive => return Err(error),
                Err(error) => Some(Box::new(error)),
            };
            match self.candidate(alternative, position, located) {
                Ok(candidate) => candidates.push(Candidate { error, ..candidate }),
                Err(cause) => causes.push(cause),
            }
        }
        let with = |cause| causes.iter().filter(|it| **it == cause).count();
        let count = count.unwrap_or((candidates.len() + with(Cause::InUse) + with(Cause::Tainted)).max(1));
        if candidates.len() >= count {
            return Ok(Choices { candidates, count });
        }
        let mut possible = candidates.len();
        let cause =
            [Cause::InUse, Cause::Consumed, Cause::Tainted, Cause::TooSmall].into_iter().find(|cause| {
                possible += with(*cause);
                possible >= count
            });
        let cause = cause.unwrap_or(match possible {
            0 if self.devices.is_empty() => Cause::NoDevices,
            0 => Cause::NoMatch,
            _ => Cause::TooFew,
        });
        let error = candidates.into_iter().find_map(|it| it.error);
        Err(error.map_or(Unsatisfied::Request { request: alternative.name.clone(), cause }, |error| *error))
    }

    fn candidate(
        &self,
        Alternative { name, request, .. }: &'a Alternative,
        position: usize,
        located: Located<'a>,
    ) -> Result<Candidate<'a>, Cause> {
        let device = located.device;
        let mut wanted = consumption(device, &request.capacity.requests).ok_or(Cause::TooSmall)?;
        let repels = |taint: Taint<'_>| {
            matches!(taint.effect, "NoSchedule" | "NoExecute") && !any_tolerates(&request.tolerations, &taint)
        };
        if device.taints.iter().map(Taint::from_value).any(repels) {
            return Err(Cause::Tainted);
        }
        if !device.allow_multiple_allocations {
            wanted.clear();
        }
        let mut consumed = vec![Quantity::default(); wanted.len()];
        for hold in self.holds(located).filter(|_| !request.admin_access) {
            let share =
                hold.share.as_ref().filter(|_| device.allow_multiple_allocations).ok_or(Cause::InUse)?;
            for (sum, name) in consumed.iter_mut().zip(device.capacity.keys()) {
                *sum = share.get(name).map_or(*sum, |amount| amount.add(*sum));
            }
        }
        let mut amounts = device.capacity.values().zip(&consumed).zip(&wanted);
        if amounts.any(|((capacity, consumed), wanted)| consumed.add(*wanted) > capacity.value) {
            return Err(Cause::Consumed);
        }
        let is_held = self.holds(located).next().is_some();
        let is_short = |(key, amount)| self.counters.get(&key).is_none_or(|left| *left < amount);
        if !is_held && !request.admin_access && consumed_counters(located).any(is_short) {
            return Err(Cause::InUse);
        }
        Ok(Candidate { located, request: name, consumed, wanted, position, is_held, error: None })
    }
}

fn consumed_counters(located: Located<'_>) -> impl Iterator<Item = (CounterKey<'_>, Quantity)> {
    counters(&located.device.consumes_counters)
        .map(move |(name, amount)| ((&raw const *located.pool, name), amount))
}

fn selects(alternative: &Alternative, located: Located<'_>, budget: &mut u64) -> Result<bool, Unsatisfied> {
    for (origin, selector) in &alternative.selectors {
        match selector.matches(&located.slice.driver, located.device, budget) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(SelectorError::TooExpensive) => return Err(Unsatisfied::TooExpensive),
            Err(error) => {
                return Err(Unsatisfied::Selector { origin: origin.clone(), device: located.id(), error });
            }
        }
    }
    Ok(true)
}
