//! `kubeproxy_*`.

use crate::Mode;
use orlop_telemetry::metrics::{Gauge, Histogram, IntCounter, counter, exponential, gauge, histogram};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) struct Metrics {
    pub(crate) service_changes: IntCounter,
    pub(crate) endpoint_changes: IntCounter,
    took: Histogram,
    last: Gauge,
    iptables_failures: IntCounter,
    nftables_failures: IntCounter,
}

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let name = |rest| format!("kubeproxy_sync_proxy_rules_{rest}");
    Metrics {
        service_changes: counter(&name("service_changes_total"), "Changes of Services."),
        endpoint_changes: counter(&name("endpoint_changes_total"), "Changes of EndpointSlices."),
        took: histogram(
            &name("duration_seconds"),
            "How long it took to bring the rules up to date.",
            &exponential(0.001, 2.0, 15),
        ),
        last: gauge(&name("last_timestamp_seconds"), "When the rules were last found or made right."),
        iptables_failures: counter(
            &name("iptables_restore_failures_total"),
            "Changes that iptables refused.",
        ),
        nftables_failures: counter(&name("nftables_sync_failures_total"), "Changes that nftables refused."),
    }
});

impl Metrics {
    pub(crate) fn synced(&self, took: Duration) {
        self.took.observe(took.as_secs_f64());
        self.last.set(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64());
    }

    pub(crate) fn failed(&self, mode: Option<Mode>) {
        if mode == Some(Mode::Nftables) { &self.nftables_failures } else { &self.iptables_failures }.inc();
    }
}
