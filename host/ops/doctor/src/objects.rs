//! Finds problems in API objects. Pure.

use crate::Report;
use crate::finding::Severity::{Error, Warning};
use crate::views::{DeploymentHealth, WarningEvent};
use jiff::Timestamp;
use orlop_device_report::Kind;
use orlop_types::apiregistration::v1::APIService;
use orlop_types::coordination::v1::Lease;
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use std::collections::BTreeMap;

/// Seconds after which a slow operation counts as stuck.
pub(crate) const STUCK: i64 = 120;
/// Seconds for which an Event counts as recent.
pub(crate) const RECENT: i64 = 600;
pub(crate) const HOUR: i64 = 3600;
pub(crate) const DAY: i64 = 24 * HOUR;
/// Seconds since a time.
pub(crate) fn age(time: Timestamp, now: Timestamp) -> i64 {
    now.as_second() - time.as_second()
}

pub(crate) fn extensions(all: &[APIService], report: &mut Report) {
    for service in all {
        let Some(unavailable) = service.condition("Available").filter(|it| it.is_false()) else { continue };

        let name = service.name();
        let remedy = format!(
            "start its server, or `kubectl delete apiservice {name}`; until then namespaces cannot be deleted"
        );
        report.error("extension-down", &format!("apiservice {name}"), unavailable.message, &remedy);
    }
}

/// Reports a Deployment whose pods the API server rejects.
pub(crate) fn deployment(deployment: &DeploymentHealth, report: &mut Report) {
    let failure = deployment.status.conditions.condition("ReplicaFailure");
    let Some(failure) = failure.filter(|it| it.is_true() && it.reason == "FailedCreate") else { return };

    report.warning(
        "pod-refused",
        &format!("deployment {}/{}", deployment.namespace(), deployment.name()),
        failure.message,
        "change its pod template, or the policy or quota that rejects its pods",
    );
}

/// Checks the leader election Leases in `kube-system`.
pub(crate) fn leaders(all: &[Lease], now: Timestamp, report: &mut Report) {
    for (name, loss) in [
        ("kube-scheduler", "no pods are scheduled"),
        ("kube-controller-manager", "no pods are created for workloads"),
    ] {
        let lease = all.iter().find(|lease| lease.name() == name);
        let renewed = lease.and_then(|lease| lease.spec().renew_time.as_ref());
        if let Some(silent) = renewed.map(|time| age(time.0, now)).filter(|silent| *silent > STUCK) {
            let remedy = "at least one master must run it: check --disable and the masters' logs";
            report.error(
                "leader-missing",
                name,
                &format!("its Lease has not been renewed for {silent} s: {loss}"),
                remedy,
            );
        }
    }
}

/// Reports what masters have published about their `--cluster-manifests`.
pub(crate) fn manifests(map: &ConfigMap, report: &mut Report) {
    for (key, messages) in map.data.iter().flatten() {
        let Some((topic, master)) = key.split_once('.') else { continue };
        let (severity, code, remedy) = match topic {
            "errors" => (
                Error,
                "manifest-failing",
                "correct or remove the file; until then, that master prunes no objects",
            ),
            "kept" => (
                Warning,
                "manifest-object-kept",
                "restore its manifest, delete it with `kubectl delete`, or keep it with `kubectl annotate --overwrite \
                 KIND NAME orlop.dev/prune=false`",
            ),
            _ => continue,
        };

        for message in messages.lines() {
            report.add(severity, code, &format!("the cluster manifests of {master}"), message, remedy);
        }
    }
}

/// Returns the code and the remedy for an Event about a problem that no status reports.
pub(crate) fn event_advice(event: &WarningEvent) -> Option<(&'static str, &'static str)> {
    Some(match event.reason.as_str() {
        "FileRefused" => (
            "policy-not-in-force",
            "fix the file on that master; the previous configuration is still in effect",
        ),
        "FailedValidation" if event.involved_object.kind.as_deref() == Some("Node") => {
            ("static-pod-manifest", "correct or remove the manifest on that node")
        }
        "DRADriverUnavailable" => Kind::DriverDown.advice(),
        "AddressInUse" => ("address-in-use", "remove the address from its AddressPool, or from that host"),
        _ => return None,
    })
}

/// Reports the recent Events that have [advice](event_advice).
pub(crate) fn events(all: &[WarningEvent], now: Timestamp, report: &mut Report) {
    let mut newest = BTreeMap::new();
    for event in all.iter().filter(|event| event.age(now).is_some_and(|age| age < RECENT)) {
        let Some((code, remedy)) = event_advice(event) else { continue };

        let kind = event.involved_object.kind.as_deref().unwrap_or_default().to_lowercase();
        let name = event.involved_object.name.as_deref().unwrap_or_default();
        newest.insert((code, format!("{kind} {name}")), (&event.message, remedy));
    }

    for ((code, subject), (message, remedy)) in newest {
        report.warning(code, &subject, &format!("within the last ten minutes: {message}"), remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    #[test]
    fn unrenewed_lease_means_no_leader() {
        let leases = [
            json!({"metadata": {"name": "kube-scheduler"}, "spec": {"renewTime": "2030-01-01T00:00:00.000000Z"}}),
        ]
        .map(decoded);
        for (now, is_missing) in [("2030-01-01T00:00:20Z", false), ("2030-01-01T00:05:00Z", true)] {
            let mut report = Report::default();
            leaders(&leases, now.parse().unwrap(), &mut report);
            assert_eq!(report.has("leader-missing"), is_missing);
        }
    }
}
