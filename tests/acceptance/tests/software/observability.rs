//! Programs that collect metrics and logs.

use crate::software::namespace::{Namespace, expect};
use anyhow::Result;

/// Prometheus discovers and scrapes the API server, the node and a pod, with its ServiceAccount's token and CA.
pub(crate) fn prometheus(ns: &Namespace<'_>) -> Result<()> {
    let url = format!("http://{}/api/v1/query", ns.service_ip("prometheus")?);
    let holds =
        |query: &str| ns.serves(&[&url, "--data-urlencode", &format!("query={query}")], r#""value":["#);
    for job in ["apiserver", "kubelet", "cadvisor", "pods"] {
        holds(&format!("up{{job='{job}'}} == 1"))?;
    }
    holds("sum(rate(apiserver_request_total{job='apiserver'}[1m])) > 0")?;
    holds("kubelet_running_pods{job='kubelet', node='node-1'} >= 1")?;
    holds("up{job='kubelet', role='control-plane'}")?;
    holds("container_memory_working_set_bytes{namespace='prometheus', container='prometheus'} > 1e6")?;
    holds("rate(container_cpu_usage_seconds_total{namespace='prometheus', container='prometheus'}[1m]) > 0")?;
    // Discovery follows a change.
    ns.kubectl(&["label", "pod", "prometheus", "team=blue"])?;
    holds("prometheus_build_info{job='pods', team='blue'}").map(drop)
}

/// rsyslog follows `/var/log/containers`, adds the pod's metadata from the API, and keeps up when the container restarts.
pub(crate) fn rsyslog(ns: &Namespace<'_>) -> Result<()> {
    let shipped = |wanted: &str| expect(wanted, || ns.try_kubectl(&["logs", "daemonset/shipper"]));
    shipped("rsyslog/talker/app team=blue node=node-1 stdout F started 1")?;
    shipped("rsyslog/talker/app team=blue node=node-1 stderr F failed 1")?;
    ns.exec("talker", "touch /state/exit")?;
    shipped("rsyslog/talker/app team=blue node=node-1 stdout F started 2").map(drop)
}
