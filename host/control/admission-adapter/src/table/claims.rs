//! Keeps concurrent requests on one master from all finding an index value unused, and then all storing it.
//!
//! The first request that is allowed claims the value until its object is in the table. The others wait for that, and
//! are then decided again. A claim never denies a request, because its own write may still fail.

use super::{Contents, Filter, Key, Table};
use orlop_apimachinery::Object;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long a claim lasts if its write is never stored.
const TIMEOUT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);

/// The claims of the writes in flight.
#[derive(Default)]
pub(super) struct Claims(HashMap<Filter, Claim>);

struct Claim {
    owner: Key,
    expiry: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum Attempt {
    Claimed,
    /// Another write in flight has a value.
    Contended,
    /// Another stored object has a value.
    Taken,
}

impl Claims {
    /// Removes the claims that a stored object makes unnecessary.
    pub(super) fn release(&mut self, key: &Key, stored: &Object) {
        let now = Instant::now();
        self.0.retain(|filter, claim| claim.expiry > now && !(claim.owner == *key && filter.matches(stored)));
    }
}

impl Contents {
    fn try_claim(&mut self, owner: &Key, filters: &[Filter], now: Instant) -> Attempt {
        if filters.iter().any(|filter| self.select(filter).any(|(key, _)| key != owner)) {
            return Attempt::Taken;
        }

        let claims = &mut self.claims.0;
        claims.retain(|_, claim| claim.expiry > now);
        if filters.iter().filter_map(|filter| claims.get(filter)).any(|claim| claim.owner != *owner) {
            return Attempt::Contended;
        }

        for filter in filters {
            claims.insert(filter.clone(), Claim { owner: owner.clone(), expiry: now + TIMEOUT });
        }
        Attempt::Claimed
    }
}

impl Table {
    /// Claims all of these lists for an object, or returns `false` if one is no longer empty. Cancel-safe.
    pub(crate) async fn claim(&self, owner: &Key, filters: &[Filter]) -> bool {
        loop {
            let attempt = self.lock().try_claim(owner, filters, Instant::now());
            if attempt != Attempt::Contended {
                return attempt == Attempt::Claimed;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_client::Confinement;
    use serde_json::json;

    #[test]
    fn a_claim_whose_write_fails_expires_and_never_blocks_its_owner() {
        let read = serde_json::from_value(json!({ "apiVersion": "v1", "resource": "pods" })).unwrap();
        let mut contents = Contents::new(&read, Confinement::default());
        let mut attempt = |name, now| contents.try_claim(&Key::new("shop", name), &[Filter::default()], now);
        let now = Instant::now();

        assert_eq!(attempt("a", now), Attempt::Claimed);
        assert_eq!(attempt("a", now), Attempt::Claimed);
        assert_eq!(attempt("b", now), Attempt::Contended);
        assert_eq!(attempt("b", now + TIMEOUT), Attempt::Claimed);
    }
}
