//! Diagnoses cluster problems and suggests remedies.
//!
//! [`examine`] changes nothing. It starts with the checks that have the fewest prerequisites: the host and its data
//! directory. It then probes the other masters, and finally queries the API if that responds.
//!
//! `cluster` makes those queries through `read`, which decodes each object into its type, or into one of the `views` if a
//! cluster has many of them. The other modules judge the objects, and add their findings to one [`Report`]. An object
//! that cannot be decoded is a finding too.
#![forbid(unsafe_code)]

pub mod addresses;
mod backups;
mod batch;
mod cluster;
mod devices;
mod dns;
mod exceptions;
mod exits;
mod finding;
pub mod firewall;
mod gpus;
mod machine;
mod masters;
mod network;
mod nodes;
pub mod notes;
mod objects;
mod plugins;
mod pods;
mod policies;
mod probe;
pub mod probe_pods;
mod ranges;
mod read;
pub mod store;
mod views;
pub mod volumes;

pub use cluster::examine_attached;
pub use exits::{Code, Failure};
pub use finding::{Finding, Notice, Report, Severity};
pub use policies::{POLICY_FILE_PROBLEMS, binds_any_role};
pub use ranges::Ranges;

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

/// The addresses in a worker's `cluster.json`.
#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClusterRecord {
    /// As `https://HOST:PORT`.
    masters: Vec<String>,
    /// Those of `masters` that the cluster no longer lists.
    former_masters: Vec<String>,
    virtual_ip: Option<std::net::IpAddr>,
}

/// Returns `None` if the note is missing, or is unreadable, which is reported.
fn read_note<N: Note>(target: &Target, report: &mut Report) -> Option<N> {
    let path = target.data.join(N::FILE);
    N::read_file(&path).inspect_err(|error| note_unreadable(target, &path, error, report)).ok()?
}

fn read_cluster_record(target: &Target, report: &mut Report) -> Option<ClusterRecord> {
    let path = target.data.join("cluster.json");
    let record = match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    record.inspect_err(|error| note_unreadable(target, &path, error, report)).ok()
}

fn note_unreadable(
    target: &Target,
    path: &std::path::Path,
    error: &dyn std::fmt::Display,
    report: &mut Report,
) {
    if target.is_node {
        report.not_examined.push(format!("what depends on {}, which is unreadable: {error}", path.display()));
    }
}

/// Runs all checks that are possible from this host.
pub async fn examine(target: &Target) -> Report {
    let mut report = Report::default();
    let run: Run = read_note(target, &mut report).unwrap_or_default();
    if target.is_node {
        machine::examine(target, &run, &mut report);
        addresses::check_node(&run, &addresses::HostNetworks::read(), &mut report);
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
        report.has_reached_api = true;
        // Through a virtual IP, another master would report on itself.
        let direct = target.kubeconfig.as_deref().zip(own.filter(|_| target.runs));
        let direct = direct.and_then(|(file, own)| cluster::direct(file, own));
        cluster::store(direct.iter().chain([client]), &mut report).await;
    }
    let mut members = Members::default();
    let mut record = ClusterRecord::default();
    if let Some(api) = run.api {
        let rollback = read_note::<Revision>(target, &mut report).and_then(|note| note.rollback);
        store::rolled_back(rollback, jiff::Timestamp::now(), &mut report);
        if let Some(note) = read_note::<Members>(target, &mut report) {
            members = note;
            // A stopped master's note about disk space is stale.
            members.voters.iter_mut().for_each(|member| member.lacks_room &= target.runs);
            addresses::check_master(&run, &members.voters, &mut report);
            masters::examine(&members.voters, api.port(), matches!(client, Some(Ok(_))), &mut report).await;
        }
    } else if let Some(known) = read_cluster_record(target, &mut report) {
        cluster::masters_of_worker(&known.masters, &known.former_masters, &mut report).await;
        record = known;
    }
    let mut nodes = Vec::new();
    match client {
        Some(Ok(client)) => {
            nodes = cluster::examine(&client, run.api.is_some(), target.runs, &mut report).await
        }
        Some(Err((code, cause, remedy))) => {
            // Skip this if an earlier finding already gives the cause.
            let is_explained = report.has("quorum-lost")
                || run.api.is_some() && (!target.runs || report.has(addresses::CHANGED));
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
    if target.is_node && target.runs {
        firewall::examine(&run, &firewall::known_peers(&run, &members, &record, &nodes), &mut report);
    }
    report.findings.sort_by_key(|finding| finding.severity);
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_record_is_reported_and_a_missing_one_is_not() {
        let data = tempfile::tempdir().unwrap();
        let target = Target {
            data: data.path().to_owned(),
            is_node: true,
            runs: false,
            kubeconfig: None,
            client: None,
        };

        for expected in [0, 2] {
            let mut report = Report::default();
            assert!(read_note::<Members>(&target, &mut report).is_none());
            assert!(read_cluster_record(&target, &mut report).is_none());
            assert_eq!(report.not_examined.len(), expected);

            for file in [Members::FILE, "cluster.json"] {
                std::fs::write(data.path().join(file), "{").unwrap();
            }
        }
    }
}
