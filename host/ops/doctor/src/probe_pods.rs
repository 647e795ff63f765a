//! `orlop doctor --probe`: runs a pod on each node, and tests from inside it what workloads depend on.
//!
//! These are the only checks that change the cluster. All objects belong to a temporary namespace.

mod checks;
mod namespace;
mod startup;

use crate::Report;
use crate::read::readable;
use crate::views::NodeHealth;
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiError, HttpsClient, ListOptions};
use orlop_types::prelude::*;
use std::time::Duration;

/// The code of the finding that the probe could not run.
pub const PROBE_FAILED: &str = "probe-failed";

/// The label of the probe's namespace and pods.
const LABEL: &str = "orlop.dev/probe";
/// The port of the server in a probe pod.
const PORT: u16 = 8080;
const CONTAINER: &str = "probe";
const VOLUME_PATH: &str = "/volume";
/// After this time, the pods of a doctor that was killed stop, and another probe deletes its namespace.
const MAX_LIFETIME: Duration = Duration::from_hours(1);
const CONCURRENT_NODES: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A command to run in a container.
pub struct ExecRequest {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name.
    pub container: &'static str,
    /// The program and its arguments.
    pub command: Vec<String>,
}

/// The standard output of a command that succeeded.
pub type ExecResult = Result<String, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("no ready node matches; see `kubectl get nodes --show-labels`")]
    NoNodes,
    #[error("it was interrupted")]
    Interrupted,
}

/// Probes the nodes that match a label selector.
///
/// Not cancel-safe. `interrupted` waits for the next request to stop, which ends the checks or the wait for the cleanup.
pub async fn run(
    client: &HttpsClient,
    selector: &str,
    exec: impl AsyncFn(ExecRequest) -> ExecResult,
    mut interrupted: impl AsyncFnMut(),
    report: &mut Report,
) {
    let probe = async {
        let nodes = ready_nodes(client, selector, report).await?;
        namespace::delete_abandoned(client, report).await?;
        let namespace = namespace::create(client).await?;

        let test = async {
            let pods = startup::start(client, &namespace, &nodes, report).await?;
            checks::run(client, namespace.name(), &pods, &exec, report).await
        };
        let result = tokio::select! {
            result = test => result.map_err(ProbeError::Api),
            () = interrupted() => Err(ProbeError::Interrupted),
        };

        namespace::delete(client, &namespace, interrupted(), report).await;
        result
    };

    if let Err(error) = probe.await {
        let remedy = "fix the cause, and run the probe again as a cluster administrator";
        report.error(PROBE_FAILED, "the probe", &ErrorChain(&error).to_string(), remedy);
    }
    report.findings.sort_by_key(|finding| finding.severity);
}

async fn ready_nodes(
    client: &HttpsClient,
    selector: &str,
    report: &mut Report,
) -> Result<Vec<NodeHealth>, ProbeError> {
    let nodes = Api::<NodeHealth>::all(client).list_each(&ListOptions::labels(selector)).await?;

    let mut ready = Vec::new();
    for node in nodes {
        let Some(node) = readable(node, report) else { continue };
        if node.is_ready() {
            ready.push(node);
        } else {
            let subject = format!("node {}", node.name());
            report.warning("probe-skipped", &subject, "it is not ready", "run `orlop doctor` there");
        }
    }

    if ready.is_empty() { Err(ProbeError::NoNodes) } else { Ok(ready) }
}
