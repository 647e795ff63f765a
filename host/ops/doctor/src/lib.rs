//! Diagnoses cluster problems and suggests remedies.
//!
//! The doctor changes nothing. It starts with the checks that have the fewest prerequisites: the host and its data
//! directory. It then probes the other masters, and finally queries the API if that responds.
#![forbid(unsafe_code)]

mod batch;
mod cluster;
mod devices;
mod exits;
mod finding;
mod gpus;
mod machine;
mod masters;
mod network;
mod nodes;
pub mod notes;
mod objects;
mod policies;
mod probe;
pub mod store;

pub use exits::{Code, Failure};
pub use finding::{Finding, Report, Severity};
pub use policies::POLICY_FILE_PROBLEMS;

use notes::{Members, Note, Revision, Run};
use std::path::PathBuf;

/// The subject of findings about the host on which the doctor runs.
const HERE: &str = "this machine";

/// What to examine.
pub struct Target {
    /// The data directory.
    pub data: PathBuf,
    /// Whether a node uses or has used the directory.
    pub is_node: bool,
    /// Whether a node is running on it.
    pub runs: bool,
    /// The kubeconfig for the API, if there is one.
    pub kubeconfig: Option<PathBuf>,
    /// The caller's client for a user's kubeconfig, or the reason why it has none. If `None`, `kubeconfig` is a master's
    /// own and is loaded here, with the master's address as a fallback.
    pub client: Option<Result<orlop_client::HttpsClient, Box<dyn std::error::Error + Send + Sync>>>,
}

/// Runs all checks that are possible from this host.
pub async fn examine(target: &Target) -> Report {
    let (mut report, run) = (Report::default(), Run::read(&target.data).unwrap_or_default());
    if target.is_node {
        machine::examine(target, &run, &mut report);
    } else {
        report.not_examined.push(
            "disks, quorum and stopped nodes; run this on a node or with --machines to check them".to_owned(),
        );
    }
    let own = run.own_api();
    let client = match &target.kubeconfig {
        Some(file) => Some(
            cluster::connect(file, target.client.as_ref(), own.map(|own| format!("https://{own}"))).await,
        ),
        None => None,
    };
    if let Some(Ok(client)) = &client {
        // Through a virtual IP, another master would report on itself.
        let direct = target.kubeconfig.as_deref().zip(own.filter(|_| target.runs));
        let direct = direct.and_then(|(file, own)| cluster::direct(file, own));
        cluster::store(direct.iter().chain([client]), &mut report).await;
    }
    if let Some(api) = run.api {
        let rollback = Revision::read(&target.data).and_then(|note| note.rollback);
        store::rolled_back(rollback, jiff::Timestamp::now(), &mut report);
        if let Some(mut members) = Members::read(&target.data) {
            // A stopped master's note about disk space is stale.
            members.voters.iter_mut().for_each(|member| member.lacks_room &= target.runs);
            masters::examine(&members.voters, api.port(), matches!(client, Some(Ok(_))), &mut report).await;
        }
    } else if let Ok(bytes) = std::fs::read(target.data.join("cluster.json")) {
        let known: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let urls = |key: &str| -> Vec<&str> {
            known[key].as_array().into_iter().flatten().filter_map(|url| url.as_str()).collect()
        };
        cluster::masters_of_worker(&urls("masters"), &urls("formerMasters"), &mut report).await;
    }
    match client {
        Some(Ok(client)) => cluster::examine(&client, run.api.is_some(), target.runs, &mut report).await,
        Some(Err((code, cause, remedy))) => {
            // Skip this if an earlier finding already gives the cause.
            let is_explained = report.has("quorum-lost") || run.api.is_some() && !target.runs;
            if target.runs
                && !is_explained
                && target.data.join("store-is-etcd").exists()
                && matches!(code, "api-unreachable" | "store-unavailable")
            {
                report.error(
                    "etcd-unreachable",
                    "the API",
                    &cause,
                    "this master is waiting for its etcd: start etcd, or fix the network path to it",
                );
            } else if !is_explained {
                report.error(code, "the API", &cause, remedy);
            }
            report.not_examined.push("nodes, plugins and pods, because the API is unavailable".to_owned());
        }
        None => {}
    }
    report.findings.sort_by_key(|finding| finding.severity);
    report
}
