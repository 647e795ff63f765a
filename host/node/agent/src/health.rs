//! The health checks behind `/healthz` and `/metrics/slis`.

use orlop_telemetry::metrics::Exposition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The kubelet's limit for one round of its sync loop.
const MAX_ROUND: Duration = Duration::from_secs(300);

/// The inputs and the past results of the health checks.
#[derive(Default)]
pub(crate) struct Health {
    /// When the sync loop started its current round; `None` while it is idle.
    pub(crate) round_began: Mutex<Option<Instant>>,
    /// Counts by check name and success.
    results: Mutex<BTreeMap<(&'static str, bool), u64>>,
}

impl Health {
    /// Runs the checks. Returns the name of each and whether it passed.
    pub(crate) fn check(&self, now: Instant) -> [(&'static str, bool); 2] {
        let is_stuck = self.round_began.lock().is_some_and(|began| now.duration_since(began) > MAX_ROUND);
        let checks = [("ping", true), ("syncloop", !is_stuck)];
        let mut results = self.results.lock();
        checks.iter().for_each(|check| *results.entry(*check).or_default() += 1);
        checks
    }

    /// Returns the metrics. A scrape also runs the checks, because nothing else may be calling `/healthz`.
    pub(crate) fn metrics(&self, now: Instant) -> String {
        let mut out = Exposition::default();
        for (name, passed) in self.check(now) {
            out.gauge("kubernetes_healthcheck", "", &[("name", name), ("type", "healthz")], u8::from(passed));
        }
        for ((name, passed), count) in self.results.lock().iter() {
            let status = if *passed { "success" } else { "error" };
            let of = [("name", *name), ("status", status), ("type", "healthz")];
            out.counter("kubernetes_healthchecks_total", "", &of, *count);
        }
        out.text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_sync_loop_fails_its_check() {
        let (health, now) = (Health::default(), Instant::now());
        *health.round_began.lock() = Some(now);
        assert!(
            health.metrics(now).contains("kubernetes_healthcheck{name=\"syncloop\",type=\"healthz\"} 1\n")
        );
        let later = health.metrics(now + MAX_ROUND * 2);
        assert!(later.contains("kubernetes_healthcheck{name=\"syncloop\",type=\"healthz\"} 0\n"), "{later}");
        assert!(later.contains("_total{name=\"ping\",status=\"success\",type=\"healthz\"} 2\n"), "{later}");
    }
}
