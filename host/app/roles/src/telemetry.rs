//! Metrics and traces of this process, and the metrics of a master that belong to no single component.

use super::Tasks;
use super::control_plane::ControlPlane;
use super::settings::NodeSettings;
use anyhow::{Context, Result};
use orlop_apimachinery::{ErrorChain, UserInfo};
use orlop_client::{Api, ApiClient, ListOptions};
use orlop_pki::ServerTrust;
use orlop_raft::{RaftStore, Role};
use orlop_store::Store;
use orlop_telemetry::metrics::{self, gauge};
use orlop_telemetry::{history, traces};
use orlop_types::metrics::NodeMetrics;
use std::sync::Arc;
use std::time::Duration;

/// The interval between collections of node usage. In large clusters it grows with the number of nodes.
const USAGE_INTERVAL: Duration = Duration::from_secs(30);
const USAGE_INTERVAL_PER_NODE: Duration = Duration::from_millis(200);

pub(super) fn measure_process() {
    metrics::measure_process();
    let version = orlop_apiserver::version::GIT_VERSION;
    metrics::gauges(
        "kubernetes_build_info",
        "Always 1, with the version and the commit as labels.",
        &["git_commit", "git_version"],
    )
    .with_label_values(&[crate::embedded::get().git_commit, version])
    .set(1.0);
}

pub(super) fn of_process(node: &NodeSettings, tasks: &Tasks) -> Result<()> {
    measure_process();

    let flags = &node.args.telemetry;
    let Some(endpoint) = flags.tracing_endpoint.clone() else { return Ok(()) };
    let settings = traces::Settings {
        endpoint,
        tls: Arc::new(collector_trust()?.config()?),
        headers: std::env::var("OTEL_EXPORTER_OTLP_HEADERS").unwrap_or_default(),
        requests: flags.tracing_requests,
        pods: flags.tracing_pods,
        resource: vec![
            ("service.name", "orlop".to_owned()),
            ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id", node.name.clone()),
        ],
    };
    tasks.track(traces::start(settings, tasks.cancel.clone())?);
    Ok(())
}

/// The CAs of the trace collector.
fn collector_trust() -> Result<ServerTrust> {
    const VARIABLE: &str = "OTEL_EXPORTER_OTLP_CERTIFICATE";
    let Some(file) = std::env::var(VARIABLE).ok().filter(|file| !file.is_empty()) else {
        return Ok(ServerTrust::system());
    };
    let context = || format!("cannot use {file} from {VARIABLE}");
    ServerTrust::from_pem(&std::fs::read(&file).with_context(context)?).with_context(context)
}

pub(super) fn measure_control_plane(plane: &ControlPlane<'_>, store_quota: u64) -> Result<()> {
    let Tasks { tracker, cancel, .. } = plane.tasks;
    if let Some(store) = plane.backend.member() {
        of_store(store, store_quota);
    }
    let client = plane.api.loopback(UserInfo::master("system:history"));
    tracker.spawn(cancel.clone().run_until_cancelled_owned(usage(client)));
    let file = plane.layout.data().join("history");
    tracker.spawn(
        history::keep(&file, cancel.clone()).with_context(|| format!("cannot open {}", file.display()))?,
    );
    Ok(())
}

/// Reports the store's metrics under etcd's names.
fn of_store(store: &Arc<RaftStore>, quota: u64) {
    type Read = fn(&RaftStore) -> u64;
    let levels: [(&str, &str, Read); 6] = [
        ("etcd_server_has_leader", "1 if this member knows a leader.", |s| {
            s.progress().status.leader.is_some().into()
        }),
        ("etcd_server_is_leader", "1 if this member is the leader.", |s| {
            (s.progress().status.role == Role::Leader).into()
        }),
        ("etcd_server_proposals_pending", "Log entries that this member has not applied yet.", |s| {
            let progress = s.progress();
            progress.last_log.saturating_sub(progress.applied)
        }),
        ("etcd_mvcc_db_total_size_in_bytes", "The size of the store.", RaftStore::size),
        ("etcd_debugging_mvcc_current_revision", "The revision of the store.", Store::revision),
        ("orlop_store_lacks_room", "1 if the disk is nearly full or the quota is reached.", |s| {
            s.lacks_room().into()
        }),
    ];
    let levels = levels.map(|(name, help, read)| (gauge(name, help), read));
    if quota > 0 {
        gauge("etcd_server_quota_backend_bytes", "The store's size quota in bytes.").set(quota as f64);
    }
    let applied = metrics::counter("etcd_server_proposals_applied_total", "Log entries applied.");
    let terms = metrics::counter(
        "etcd_server_leader_changes_seen_total",
        "Raft terms started since this member started.",
    );
    // A weak reference, so that the metrics do not keep the store open after the master stops.
    let (first_term, store) = (store.term(), Arc::downgrade(store));
    metrics::before_reading(move || {
        let Some(store) = store.upgrade() else { return false };
        levels.iter().for_each(|(gauge, read)| gauge.set(read(&store) as f64));
        applied.inc_by(store.progress().applied.saturating_sub(applied.get()));
        terms.inc_by(store.term().saturating_sub(first_term + terms.get()));
        true
    });
}

/// Keeps the total resource usage of all responding nodes up to date.
async fn usage(client: Arc<dyn ApiClient>) {
    let sums = [
        ("cpu", gauge("orlop_nodes_cpu_usage_cores", "CPU cores in use on all nodes.")),
        ("memory", gauge("orlop_nodes_memory_usage_bytes", "Memory in use on all nodes.")),
    ];
    let mut nodes = Vec::<NodeMetrics>::new();
    loop {
        for (resource, gauge) in &sums {
            let used =
                nodes.iter().filter_map(|node| node.usage.get(*resource)).map(|used| used.approximate());
            gauge.set(used.reduce(|a, b| a + b).unwrap_or(f64::NAN));
        }
        drop(nodes);
        let count = metrics::Snapshot::take().total("orlop_nodes").unwrap_or_default();
        tokio::time::sleep(USAGE_INTERVAL.max(USAGE_INTERVAL_PER_NODE.mul_f64(count.max(0.0)))).await;

        // Without metrics, the gauges have no value.
        let listed = Api::all(&*client).list_each(&ListOptions::default()).await.into_iter().flatten();
        nodes = Vec::from_iter(listed.flat_map(|node| {
            node.inspect_err(|error| tracing::debug!(error = %ErrorChain(error), "ignoring a node's usage"))
        }));
    }
}
