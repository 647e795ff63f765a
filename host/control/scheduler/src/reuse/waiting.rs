//! Finds the cached results of waiting pods, which have no open class.

use super::cache::{Cache, Hook};
use super::reads::Reads;
use crate::class::put_bit;
use crate::framework::{Recalled, ResultCache};
use crate::table::Slot;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// Pods that no longer wait are not removed from a smaller map.
const MIN_SWEPT: usize = 64;

/// Where the results of a pod are.
struct Address {
    /// Keeps the pod's address in memory unique.
    pod: Weak<[u8]>,
    reads: Reads,
    key: Vec<u8>,
}

/// The addresses of waiting pods, so that a pod is not parsed for each event.
#[derive(Default)]
pub(super) struct Waiting {
    /// By the pod's address in memory.
    addresses: HashMap<usize, Address>,
    next_sweep: usize,
}

impl Waiting {
    fn recall(&mut self, cache: &mut Cache, pod: &Arc<[u8]>, rows: &[Slot]) -> Option<Recalled> {
        // After a miss, the rule may read more, so the address is put back only after a hit.
        let id = Arc::as_ptr(pod).addr();
        let address = self.addresses.remove(&id).or_else(|| locate(cache, pod))?;
        let outcomes = cache.look_up(&address.reads, &address.key, Hook::Filter, rows).ok()?;

        // A failure counts as passing, so that a scheduling attempt handles it.
        let mut mask = vec![0; rows.len().div_ceil(64)];
        for (at, outcome) in outcomes.into_iter().enumerate() {
            put_bit(&mut mask, at, outcome != 0);
        }
        let reads_placed_pods = address.reads.covers_placed_pods();

        if self.addresses.len() >= self.next_sweep {
            self.addresses.retain(|_, address| address.pod.strong_count() > 0);
            self.next_sweep = MIN_SWEPT.max(2 * self.addresses.len());
        }
        self.addresses.insert(id, address);
        Some(Recalled { mask, reads_placed_pods })
    }
}

fn locate(cache: &Cache, pod: &Arc<[u8]>) -> Option<Address> {
    let value = serde_json::from_slice(pod).ok()?;
    let reads = cache.widest_match(&value);
    Some(Address { pod: Arc::downgrade(pod), key: reads.pod_key(&value), reads })
}

impl<P> ResultCache for super::Reusing<P> {
    fn recall(&mut self, pod: &Arc<[u8]>, rows: &[Slot]) -> Option<Recalled> {
        self.waiting.recall(&mut self.cache, pod, rows)
    }
}
