//! Causes and remedies of a sick cluster.
//!
//! The doctor changes nothing. It begins with what needs least, the machine and its data folder, then knocks at the other
//! masters, and then asks the API if that answers.
#![forbid(unsafe_code)]

mod cluster;
mod endings;
mod finding;
mod machine;
mod masters;
mod nodes;
pub mod notes;
mod objects;
mod policies;
mod probe;
pub mod store;

pub use endings::{Code, Failure};
pub use finding::{Finding, Report, Severity};

use notes::{Members, Note, Revision, Run};
use std::path::PathBuf;

/// The subject of what is wrong with the machine on which the doctor runs.
const HERE: &str = "this machine";

/// What is to be looked at.
pub struct Patient {
    /// The data folder.
    pub data: PathBuf,
    /// Whether a node has or had it.
    pub is_node: bool,
    /// Whether one runs on it.
    pub runs: bool,
    /// The way to the API, where there is one.
    pub kubeconfig: Option<PathBuf>,
}

/// Looks at all that can be seen from here.
pub async fn examine(patient: &Patient) -> Report {
    let (mut report, run) = (Report::default(), Run::read(&patient.data).unwrap_or_default());
    if patient.is_node {
        machine::examine(patient, &run, &mut report);
    } else {
        report
            .not_examined
            .push("disks, quorum and stopped nodes, which takes a node's machine or --machines".to_owned());
    }
    let own = run.own_api();
    let client = match &patient.kubeconfig {
        Some(file) => Some(cluster::connect(file, own.map(|own| format!("https://{own}"))).await),
        None => None,
    };
    if let Some(Ok(client)) = &client {
        // Through a virtual IP, another master would report on itself.
        let direct = patient.kubeconfig.as_deref().zip(own.filter(|_| patient.runs));
        let direct = direct.and_then(|(file, own)| cluster::direct(file, own));
        cluster::store(direct.iter().chain([client]), &mut report).await;
    }
    if let Some(api) = run.api {
        let rollback = Revision::read(&patient.data).and_then(|note| note.rollback);
        store::rolled_back(rollback, jiff::Timestamp::now(), &mut report);
        if let Some(mut members) = Members::read(&patient.data) {
            // Of a master that is stopped the note is old.
            members.voters.iter_mut().for_each(|member| member.lacks_room &= patient.runs);
            masters::examine(&members.voters, api.port(), matches!(client, Some(Ok(_))), &mut report).await;
        }
    } else if let Ok(bytes) = std::fs::read(patient.data.join("cluster.json")) {
        let known: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let urls = |key: &str| -> Vec<&str> {
            known[key].as_array().into_iter().flatten().filter_map(|url| url.as_str()).collect()
        };
        cluster::masters_of_worker(&urls("masters"), &urls("formerMasters"), &mut report).await;
    }
    match client {
        Some(Ok(client)) => cluster::examine(&client, run.api.is_some(), patient.runs, &mut report).await,
        Some(Err((code, cause, remedy))) => {
            // A cause was named already.
            let is_explained = report.has("quorum-lost") || run.api.is_some() && !patient.runs;
            if patient.runs
                && !is_explained
                && patient.data.join("store-is-etcd").exists()
                && matches!(code, "api-unreachable" | "store-unavailable")
            {
                report.error(
                    "etcd-unreachable",
                    "the API",
                    &cause,
                    "this master waits for its etcd: start that, or mend the way to it",
                );
            } else if !is_explained {
                report.error(code, "the API", &cause, remedy);
            }
            report.not_examined.push("nodes, plugins and pods, since the API does not serve".to_owned());
        }
        None => {}
    }
    report.findings.sort_by_key(|finding| finding.severity);
    report
}
