//! Limits what the handlers of a plugin copy to the host's own log, which may be on disk.
//!
//! Objects are hashed to a fixed number of shares. That bounds the total, and a flood affects few other objects.

use parking_lot::Mutex;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

const SHARES: usize = 32;
/// A share gets 500 bytes a second.
const TIME_PER_BYTE: Duration = Duration::from_millis(2);
const BURST_BYTES: u32 = 128 << 10;
/// The size of a line's time, level and names.
const OVERHEAD_BYTES: usize = 128;

#[derive(Default)]
pub(crate) struct Quota(Mutex<[Share; SHARES]>);

#[derive(Default)]
struct Share {
    refilled_at: Option<Instant>,
    dropped: u64,
}

impl Quota {
    /// Returns `None` if the line must be dropped, and otherwise the number of lines that were dropped before it.
    pub(super) fn admit(&self, object: &str, bytes: usize, now: Instant) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        object.hash(&mut hasher);
        let mut shares = self.0.lock();
        let share = shares.get_mut(usize::try_from(hasher.finish() % SHARES as u64).ok()?)?;

        let cost = TIME_PER_BYTE * u32::try_from(bytes + OVERHEAD_BYTES).ok()?;
        let refilled_at = share.refilled_at.unwrap_or(now).max(now) + cost;
        if refilled_at - now > TIME_PER_BYTE * BURST_BYTES {
            share.dropped += 1;
            return None;
        }

        share.refilled_at = Some(refilled_at);
        Some(std::mem::take(&mut share.dropped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_limited_and_counted_and_spares_other_objects() {
        let quota = Quota::default();
        let now = Instant::now();
        let admitted = (0..1000).filter_map(|_| quota.admit("busy", 896, now)).count();
        assert_eq!(admitted, 128);

        assert!(["a", "b", "c"].iter().any(|other| quota.admit(other, 896, now) == Some(0)));
        assert!(quota.admit("busy", 896, now + Duration::from_secs(3)).unwrap() >= 872);
    }
}
