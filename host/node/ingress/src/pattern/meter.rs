//! Limits the time and the memory that matching uses for the expressions of one namespace.
//!
//! The library builds states while it matches, and keeps up to 2 MiB of them for each automaton and thread. It neither
//! reports that memory nor offers a lower limit. Building takes time, so the time of matches stands in for it.

use arc_swap::ArcSwapOption;
use fancy_regex::Regex;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The time of each match that is not charged. Ordinary expressions need less.
const ALLOWANCE: Duration = Duration::from_micros(10);
/// The limit on one charge, because the process may have been suspended.
const MAX_CHARGE: Duration = Duration::from_secs(1);
/// A namespace gets one part in this many of one CPU.
const SHARE: u32 = 4;
/// The charged time that a namespace can use beyond its share.
const BURST: Duration = Duration::from_millis(100);
/// A faster match builds hardly any states.
const WARM_MATCH: Duration = Duration::from_micros(1);
/// The time in which matches build about 64 MiB of states.
const MAX_GROWTH: Duration = Duration::from_millis(200);

/// A compiled expression, unless it was dropped to free its states.
pub(super) type Slot = ArcSwapOption<Regex>;

/// A namespace has exceeded its share. The request can be tried again at this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Throttled(pub(crate) Instant);

/// See the module.
#[derive(Default)]
pub(super) struct Meter {
    /// Spares ordinary requests the lock.
    is_throttled: AtomicBool,
    /// When the share covers all charges so far.
    paid_at: Mutex<Option<Instant>>,
    growth: Mutex<Growth>,
}

/// The time that expressions have spent on matching since they were compiled.
#[derive(Default)]
struct Growth {
    by_address: HashMap<usize, (Weak<Slot>, Duration)>,
    total: Duration,
}

impl Meter {
    /// Fails from the end of the burst until the share covers all charges.
    pub(super) fn check(&self, now: impl FnOnce() -> Instant) -> Result<(), Throttled> {
        if !self.is_throttled.load(Ordering::Relaxed) {
            return Ok(());
        }

        let paid_at = self.paid_at.lock();
        let until = paid_at.filter(|at| now() < *at);
        self.is_throttled.store(until.is_some(), Ordering::Relaxed);
        until.map_or(Ok(()), |at| Err(Throttled(at)))
    }

    pub(super) fn charge_time(&self, began: Instant, took: Duration) {
        let Some(excess) = took.min(MAX_CHARGE).checked_sub(ALLOWANCE) else { return };

        let mut paid_at = self.paid_at.lock();
        let at = paid_at.unwrap_or(began).max(began) + excess * SHARE;
        *paid_at = Some(at);
        self.is_throttled.fetch_or(at > began + took + BURST * SHARE, Ordering::Relaxed);
    }

    /// At the limit, drops the expressions that have taken longest, until half of the limit is free.
    pub(super) fn charge_growth(&self, slot: &Arc<Slot>, took: Duration) {
        let Some(excess) = took.checked_sub(WARM_MATCH) else { return };

        let Growth { by_address, total } = &mut *self.growth.lock();
        let entry = by_address.entry(Arc::as_ptr(slot).addr());
        entry.or_insert_with(|| (Arc::downgrade(slot), Duration::ZERO)).1 += excess;
        *total += excess;
        if *total <= MAX_GROWTH {
            return;
        }

        let mut entries: Vec<_> = by_address.drain().collect();
        entries.sort_by_key(|(_, (slot, spent))| (slot.strong_count() == 0, *spent));
        while let Some((_, (slot, spent))) = entries.pop_if(|_| *total > MAX_GROWTH / 2) {
            *total -= spent;
            if let Some(slot) = slot.upgrade() {
                slot.store(None);
            }
        }
        by_address.extend(entries);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::Patterns;
    use crate::table::{Match, Port, Route, Syntax};
    use orlop_apimachinery::Object;

    #[test]
    fn only_slow_matches_throttle_a_namespace_and_only_for_a_while() {
        let meter = Meter::default();
        let start = Instant::now();
        for _ in 0..100_000 {
            meter.charge_time(start, ALLOWANCE);
        }
        assert_eq!(meter.check(|| start), Ok(()));

        meter.charge_time(start, 2 * BURST + ALLOWANCE);
        assert_eq!(meter.check(|| start), Err(Throttled(start + 8 * BURST)));
        assert_eq!(meter.check(|| start + 8 * BURST), Ok(()));
    }

    #[test]
    fn a_throttled_namespace_delays_only_its_own_routes_in_any_table() {
        let mut patterns = Patterns::default();
        let slow = patterns.path("a", "/old").unwrap();
        slow.meter.charge_time(Instant::now() + Duration::from_secs(3600), MAX_CHARGE);
        patterns.sweep();

        let mut port = Port::default();
        for name in ["a", "b"] {
            let when =
                Match { syntax: Syntax::Regex(patterns.path(name, "/x").unwrap()), ..Match::default() };
            let source = Arc::new(Object::from_value(&serde_json::json!({})).unwrap());
            port.add(name, Route { when, action: Arc::default(), source });
        }

        let request = http::Request::new(()).into_parts().0;
        assert!(port.find("a", "/y", &request).is_err());
        assert!(port.find("b", "/x", &request).unwrap().is_some());

        // Nor does its rule without a host delay another namespace's default backend.
        let object = |namespace| serde_json::json!({"metadata": {"namespace": namespace}});
        let route = |when, namespace| {
            let source = Arc::new(Object::from_value(&object(namespace)).unwrap());
            Route { when, action: Arc::default(), source }
        };
        port.add(
            "",
            route(
                Match { syntax: Syntax::Regex(patterns.path("a", "/x").unwrap()), ..Match::default() },
                "a",
            ),
        );
        port.add("c", route(Match { is_default: true, ..Match::default() }, "c"));
        assert!(port.find("c", "/x", &request).unwrap().unwrap().when.is_default);
    }

    #[test]
    fn the_slowest_expression_is_dropped_and_still_matches() {
        let mut patterns = Patterns::default();
        let [fast, slow] = ["/fast", "/slow"].map(|path| patterns.path("a", path).unwrap());
        fast.meter.charge_growth(&fast.compiled, MAX_GROWTH / 4);
        slow.meter.charge_growth(&slow.compiled, MAX_GROWTH);

        assert!(fast.compiled.load().is_some() && slow.compiled.load().is_none());
        assert_eq!(slow.matches(b"/slow"), Some(true));
    }
}
