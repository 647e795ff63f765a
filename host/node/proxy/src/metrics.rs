//! The `kubeproxy_*` metrics.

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
        service_changes: counter(&name("service_changes_total"), "Number of Service changes."),
        endpoint_changes: counter(&name("endpoint_changes_total"), "Number of EndpointSlice changes."),
        took: histogram(
            &name("duration_seconds"),
            "Latency of syncing the proxy rules, in seconds.",
            &exponential(0.001, 2.0, 15),
        ),
        last: gauge(
            &name("last_timestamp_seconds"),
            "The last time that the proxy rules were successfully synced.",
        ),
        iptables_failures: counter(
            &name("iptables_restore_failures_total"),
            "Number of failed iptables updates.",
        ),
        nftables_failures: counter(
            &name("nftables_sync_failures_total"),
            "Number of failed nftables updates.",
        ),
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
