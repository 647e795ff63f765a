//! `orlop doctor`: causes and remedies.

use super::ApiAccess;
use super::cluster::{block_on, looking};
use crate::directories::Layout;
use anyhow::{Result, bail, ensure};
use orlop_doctor::notes::{Note, Run};
use orlop_doctor::{Patient, Report};
use orlop_machines::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Ends with 0 where all works, with 1 where something does not, and with 2 where it cannot look."
)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    api: ApiAccess,
    /// Look on all machines of this file, over SSH
    #[arg(long, value_name = "FILE", conflicts_with = "kubeconfig")]
    machines: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// End with 1 for warnings, too
    #[arg(long)]
    strict: bool,
}

fn patient(api: &ApiAccess) -> Result<Patient> {
    let data = api.directories.data_dir.clone();
    let is_node = data.join("pki").is_dir() || data.join(Run::FILE).is_file();
    let runs = Layout::existing(&data).is_ok_and(|layout| layout.ensure_stopped().is_err());
    // On a node, another kubeconfig than its own may be of another cluster.
    let own = data.join("admin.kubeconfig");
    let kubeconfig = if is_node { Some(own) } else { api.file() }.filter(|file| file.is_file());
    let kubeconfig = api.kubeconfig.clone().or(kubeconfig);
    if !is_node && kubeconfig.is_none() {
        let is_closed =
            std::fs::read_dir(&data).is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied);
        ensure!(!is_closed, "only root can read {}; run it with sudo", data.display());
        bail!(
            "no node has run on {}, and there is no kubeconfig; say --data-dir, --kubeconfig or --machines",
            data.display()
        );
    }
    Ok(Patient { data, is_node, runs, kubeconfig })
}

async fn of_machines(file: &Path) -> Result<Report> {
    let mut report = Report::default();
    for (name, said) in orlop_machines::everywhere(&File::read(file)?, &looking(), "doctor --json").await {
        match said.and_then(|said| Ok(serde_json::from_str(&said)?)) {
            Ok(found) => report.merge(&name, found),
            Err(error) => {
                let remedy = "switch it on, or mend the way there by SSH; a machine without a node gets one by `orlop cluster apply`";
                report.error(
                    "machine-unreachable",
                    &format!("machine {name}"),
                    &format!("{error:#}"),
                    remedy,
                );
            }
        }
    }
    report.findings.sort_by_key(|finding| finding.severity);
    Ok(report)
}

pub(crate) fn run(args: &DoctorArgs) -> Result<ExitCode> {
    let report = block_on(async {
        match &args.machines {
            Some(file) => of_machines(file).await,
            None => Ok(orlop_doctor::examine(&patient(&args.api)?).await),
        }
    });
    let report = match report {
        Ok(report) => report,
        Err(error) => {
            eprintln!("error: {error:#}");
            return Ok(ExitCode::from(2));
        }
    };
    let text = if args.json { serde_json::to_string_pretty(&report)? } else { report.to_string() };
    writeln!(std::io::stdout(), "{text}")?;
    Ok(u8::from(report.is_sick() || args.strict && !report.findings.is_empty()).into())
}
