//! `/healthz`, and the results of its checks at `/metrics/slis`.

use super::Server;
use super::exposition::{Exposition, labels};
use axum::extract::State;
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The kubelet's limit for one round of its sync loop.
const MAX_ROUND: Duration = Duration::from_secs(300);

/// What the checks look at, and how they have ended.
#[derive(Default)]
pub(crate) struct Health {
    /// When the loop that hands pods to their workers began its round; `None` while it waits.
    pub(crate) round_began: Mutex<Option<Instant>>,
    /// By check and success.
    results: Mutex<BTreeMap<(&'static str, bool), u64>>,
}

impl Health {
    fn check(&self, now: Instant) -> [(&'static str, bool); 2] {
        let is_stuck = self.round_began.lock().is_some_and(|began| now.duration_since(began) > MAX_ROUND);
        let checks = [("ping", true), ("syncloop", !is_stuck)];
        let mut results = self.results.lock();
        checks.iter().for_each(|check| *results.entry(*check).or_default() += 1);
        checks
    }

    /// A scrape runs the checks, too: nobody else may ask `/healthz`.
    fn metrics(&self, now: Instant) -> String {
        let mut out = Exposition::default();
        for (name, passed) in self.check(now) {
            out.add(
                "kubernetes_healthcheck",
                &labels(&[("name", name), ("type", "healthz")]),
                u8::from(passed),
            );
        }
        for ((name, passed), count) in self.results.lock().iter() {
            let status = if *passed { "success" } else { "error" };
            let of = labels(&[("name", name), ("status", status), ("type", "healthz")]);
            out.add("kubernetes_healthchecks_total", &of, count);
        }
        out.text()
    }
}

pub(super) async fn healthz(State(server): State<Server>) -> (StatusCode, String) {
    match server.registry.health.check(Instant::now()).iter().find(|(_, passed)| !passed) {
        None => (StatusCode::OK, "ok".to_owned()),
        Some((name, _)) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("[-]{name} failed\nhealthz check failed\n"))
        }
    }
}

pub(super) async fn slis(State(server): State<Server>) -> String {
    server.registry.health.metrics(Instant::now())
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
