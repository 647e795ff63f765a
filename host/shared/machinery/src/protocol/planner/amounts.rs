//! Amounts of resources, and their arithmetic.

use serde::{Deserialize, Serialize};
use std::ops::{AddAssign, SubAssign};

/// Milli-CPU, bytes or units of each resource, in the order of [`Cluster::resources`](super::Cluster::resources).
/// Missing entries are 0. Sums saturate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Amounts(pub Vec<i64>);

impl Amounts {
    /// Returns the amount of one resource.
    #[must_use]
    pub fn get(&self, resource: usize) -> i64 {
        self.0.get(resource).copied().unwrap_or(0)
    }

    /// Returns the amount of one resource, to change it.
    pub fn entry(&mut self, resource: usize) -> &mut i64 {
        if self.0.len() <= resource {
            self.0.resize(resource + 1, 0);
        }
        &mut self.0[resource]
    }

    /// Returns the resources whose amount is not 0.
    pub fn iter(&self) -> impl Iterator<Item = (usize, i64)> + '_ {
        self.0.iter().copied().enumerate().filter(|(_, amount)| *amount != 0)
    }

    /// Whether every amount is 0.
    #[must_use]
    pub fn is_zero(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Returns the first resource of which `available` has less than this needs.
    #[must_use]
    pub fn lacking_in(&self, available: &Self) -> Option<usize> {
        self.iter()
            .find(|(resource, amount)| *amount > available.get(*resource))
            .map(|(resource, _)| resource)
    }

    /// Whether `available` has enough of every resource.
    #[must_use]
    pub fn fits_in(&self, available: &Self) -> bool {
        self.lacking_in(available).is_none()
    }

    /// Raises each amount to at least that in `other`.
    pub fn raise_to(&mut self, other: &Self) {
        self.combine(other, i64::max);
    }

    fn combine(&mut self, other: &Self, operation: fn(i64, i64) -> i64) {
        for (resource, amount) in other.iter() {
            let entry = self.entry(resource);
            *entry = operation(*entry, amount);
        }
    }
}

impl AddAssign<&Self> for Amounts {
    fn add_assign(&mut self, other: &Self) {
        self.combine(other, i64::saturating_add);
    }
}

impl SubAssign<&Self> for Amounts {
    fn sub_assign(&mut self, other: &Self) {
        self.combine(other, i64::saturating_sub);
    }
}
