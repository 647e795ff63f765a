//! Limits the memory of the requests in progress.
//!
//! Invariant: an owner gets at most half of what the other owners leave free.

use http::StatusCode;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;

/// The memory of a request without its body.
const BASE_COST: usize = 16 << 10;
/// What a request takes beyond this comes from the second pool, so that large ones do not displace ordinary ones.
const ORDINARY_COST: usize = 256 << 10;
const MAX_COST: usize = 128 << 20;
const CAPACITY: Usage = [128 << 20, 2 * MAX_COST];

/// Bytes in the ordinary pool and in the large one.
type Usage = [usize; 2];

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    /// The sender of a body that is still arriving.
    Client(Option<IpAddr>),
    Tenant(String),
}

#[derive(Default)]
pub(super) struct Budget(Mutex<Accounts>);

#[derive(Default)]
struct Accounts {
    total: Usage,
    owners: HashMap<Owner, Usage>,
}

impl Budget {
    pub(super) fn reserve(&self, owner: Owner, cost: usize) -> Result<Reservation<'_>, StatusCode> {
        let mut reservation = Reservation { budget: self, owner, held: Usage::default() };
        reservation.grow(BASE_COST + cost)?;
        Ok(reservation)
    }
}

/// One request's part of the budget.
pub(super) struct Reservation<'a> {
    budget: &'a Budget,
    owner: Owner,
    held: Usage,
}

impl Reservation<'_> {
    pub(super) fn grow(&mut self, cost: usize) -> Result<(), StatusCode> {
        let cost = self.held.iter().sum::<usize>() + cost;
        if cost > MAX_COST {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        self.resize([cost.min(ORDINARY_COST), cost.saturating_sub(ORDINARY_COST)])
    }

    fn resize(&mut self, wanted: Usage) -> Result<(), StatusCode> {
        let mut accounts = self.budget.0.lock();
        let mut total = accounts.total;
        let mut own = accounts.owners.get(&self.owner).copied().unwrap_or_default();

        for (pool, (wanted, held)) in wanted.into_iter().zip(self.held).enumerate() {
            total[pool] = total[pool] + wanted - held;
            own[pool] = own[pool] + wanted - held;
            if wanted > held && total[pool] + own[pool] > CAPACITY[pool] {
                return Err(StatusCode::TOO_MANY_REQUESTS);
            }
        }

        self.held = wanted;
        accounts.total = total;
        if own == Usage::default() {
            accounts.owners.remove(&self.owner);
        } else {
            accounts.owners.insert(self.owner.clone(), own);
        }
        Ok(())
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        // Shrinking cannot fail.
        let _ = self.resize(Usage::default());
    }
}

/// Estimates the memory that JSON takes once it is parsed.
pub(super) fn parsed_size(json: &[u8]) -> usize {
    let mut size = 4 * json.len();
    let mut is_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_string = !is_string,
            b'{' if !is_string => size += 512,
            b'[' | b',' if !is_string => size += 64,
            _ => {}
        }
    }
    size
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tenant_leaves_memory_for_the_others() {
        let budget = Budget::default();
        let reserve = |tenant: &str, cost| budget.reserve(Owner::Tenant(tenant.to_owned()), cost);
        assert_eq!(reserve("shop", MAX_COST).err(), Some(StatusCode::PAYLOAD_TOO_LARGE));

        for cost in [0, 8 << 20] {
            let held: Vec<_> = std::iter::from_fn(|| reserve("shop", cost).ok()).collect();
            assert!(!held.is_empty() && reserve("lab", cost).is_ok());
        }
        assert!(budget.0.lock().owners.is_empty());
    }

    #[test]
    fn punctuation_in_a_string_costs_as_much_as_other_text() {
        assert_eq!(parsed_size(br#"["\"{[,\\",{}]"#), parsed_size(br#"["abcdefg",{}]"#));
    }
}
