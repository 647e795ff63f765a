//! The kubelet's certificate metrics for a worker, which standard alerts use.

use super::BOTH;
use orlop_pki::{NodeCertificate, NodeKeys};
use orlop_telemetry::metrics::{Gauge, IntCounter, before_reading, counter, gauge};
use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

struct Metrics {
    ttl: Gauge,
    errors: IntCounter,
}

fn of(which: NodeCertificate) -> &'static Metrics {
    fn register(ttl: &str, errors: &str) -> Metrics {
        Metrics {
            ttl: gauge(ttl, "Seconds until the certificate expires; +Inf if there is none yet."),
            errors: counter(errors, "Failed attempts to renew the certificate."),
        }
    }
    static CLIENT: LazyLock<Metrics> = LazyLock::new(|| {
        register(
            "kubelet_certificate_manager_client_ttl_seconds",
            "kubelet_certificate_manager_client_expiration_renew_errors",
        )
    });
    static SERVING: LazyLock<Metrics> = LazyLock::new(|| {
        register("kubelet_certificate_manager_server_ttl_seconds", "kubelet_server_expiration_renew_errors")
    });
    match which {
        NodeCertificate::Client => &CLIENT,
        NodeCertificate::Serving => &SERVING,
    }
}

pub(super) fn count_failed_renewal(which: NodeCertificate) {
    of(which).errors.inc();
}

/// Reports how long these certificates are valid, for as long as the keys exist.
pub fn report(keys: &Arc<NodeKeys>) {
    let keys = Arc::downgrade(keys);
    before_reading(move || {
        let Some(keys) = keys.upgrade() else { return false };
        for which in BOTH {
            let until = keys.validity(which).ok().flatten().map(|(_, until)| until);
            of(which).ttl.set(until.map_or(f64::INFINITY, |until| {
                match until.duration_since(SystemTime::now()) {
                    Ok(left) => left.as_secs_f64().trunc(),
                    Err(expired) => -expired.duration().as_secs_f64().trunc(),
                }
            }));
        }
        true
    });
}
