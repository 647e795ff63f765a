//! `orlop doctor`: diagnoses problems and suggests fixes.

mod closed_routes;
mod ingress_ports;
mod probe;
pub(super) mod refused_routes;
mod upgrade;

use super::cluster::read_only_options;
use super::config::ConfigError;
use super::dry_run::{self, DryRunError};
use super::server_kind::{is_kubernetes, require_orlop};
use super::{ApiAccess, Effect, Output, block_on};
use anyhow::{Result, bail, ensure};
use orlop_doctor::notes::{Note, PolicyProblems, Run};
use orlop_doctor::probe_pods::PROBE_FAILED;
use orlop_doctor::{Report, Severity, Target};
use orlop_kubeconfig::dev_cluster::HINT;
use orlop_kubeconfig::{Kubeconfigs, Source};
use orlop_machines::File;
use orlop_roles::directories::{Layout, is_dev_cluster};
use orlop_roles::flags::ConfigArgs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Exit code: 0 if healthy, 1 if problems were found, 2 if the checks could not run.")]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    api: ApiAccess,
    #[command(flatten)]
    config: ConfigArgs,
    /// Check all hosts in this machines file over SSH
    #[arg(long, value_name = "FILE", conflicts_with_all = ["kubeconfig", "context"])]
    machines: Option<PathBuf>,
    /// Also run a temporary pod on each node, and test DNS, Services, large packets, a volume, exec and logs
    #[arg(long, conflicts_with = "machines")]
    probe: bool,
    /// Probe only the nodes that match this label selector
    #[arg(long, short = 'l', requires = "probe")]
    selector: Option<String>,
    #[command(flatten)]
    output: Output,
    /// Same as `-o json`
    #[arg(long, conflicts_with = "output")]
    json: bool,
    /// Also exit with code 1 if there are only warnings
    #[arg(long)]
    strict: bool,
}

/// A node is examined even if it has no kubeconfig, and then no other one takes its place.
async fn kubeconfigs(args: &DoctorArgs) -> Result<Kubeconfigs> {
    let DoctorArgs { api, .. } = args;
    let own = api.cluster.of_data_directory(api.data_dir());
    let of_user = api.cluster.kubeconfigs();

    let is_unchosen = of_user.source() == Source::Default && api.cluster.context.is_none();
    let is_own = of_user.source() == Source::Variable && of_user.named_files() == own.named_files();
    let has_own = own.files().iter().all(|file| file.is_file());
    if api.names_data_dir() || is_node(api.data_dir()) && (is_own || is_unchosen && !has_own) {
        if api.cluster.context.is_some() {
            own.read()?;
        }
        return Ok(own);
    }
    api.kubeconfigs(if args.probe { Effect::Change } else { Effect::Read }).await
}

fn is_node(data: &Path) -> bool {
    !is_dev_cluster(data) && (data.join("pki").is_dir() || data.join(Run::FILE).is_file())
}

async fn target(data: &Path, kubeconfigs: &Kubeconfigs) -> Result<Target> {
    let data = data.to_owned();
    let is_node = is_node(&data);
    let runs = Layout::existing(&data).is_ok_and(|layout| layout.ensure_stopped().is_err());

    let is_of_directory = kubeconfigs.source() == Source::DataDirectory;
    let uses_own = is_node && is_of_directory;
    let kubeconfig =
        kubeconfigs.files().first().map(PathBuf::from).filter(|file| !is_of_directory || file.is_file());
    if !is_node && kubeconfig.is_none() {
        let is_closed =
            std::fs::read_dir(&data).is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied);
        ensure!(!is_closed, "only root can read {}; run it with sudo. {HINT}", data.display());
        bail!(
            "no node has run in {}, and there is no kubeconfig; pass --data-dir, --kubeconfig or --machines. {HINT}",
            data.display()
        );
    }
    let client = if uses_own { None } else { Some(kubeconfigs.https_client().await.map_err(Into::into)) };
    Ok(Target { data, is_node, runs, kubeconfig, client })
}

/// Returns why the node's next start would fail.
fn settings_problem(args: &DoctorArgs, target: Option<&Target>) -> Option<(Severity, String)> {
    let parsed = match super::config::parse(&args.config) {
        Ok(parsed) => parsed,
        Err(ConfigError::Read { problem, .. }) if problem.kind() == std::io::ErrorKind::PermissionDenied => {
            return None;
        }
        Err(error) => return Some((Severity::Error, error.to_string())),
    };

    // A supervisor also has an environment file, and the flags of a node that was started by hand are unknown.
    let is_service = target.is_some_and(|it| it.is_node) && dry_run::environment_file(&args.config).exists();
    if parsed.files.is_empty() && !is_service {
        return None;
    }
    let severity = if target.is_some_and(|it| it.runs) { Severity::Warning } else { Severity::Error };
    match dry_run::run(&args.config, &parsed, args.api.data_dir()) {
        Ok(_) | Err(DryRunError::NotRoot) => None,
        Err(error) => Some((severity, error.to_string())),
    }
}

async fn of_this_host(args: &DoctorArgs) -> Result<Report> {
    let kubeconfigs = kubeconfigs(args).await?;
    let dev_directory =
        kubeconfigs.files().first().and_then(|file| file.parent()).filter(|path| is_dev_cluster(path));
    let is_dev = dev_directory.is_some();
    ensure!(
        !(is_dev && args.probe),
        "--probe needs real containers, and the nodes of `orlop dev` are simulated"
    );

    let target = target(args.api.data_dir(), &kubeconfigs).await;
    if let Ok(Target { client: Some(Ok(client)), .. }) = &target {
        if !args.probe
            && is_kubernetes(client).await
            && let Some(report) = orlop_doctor::examine_attached(client).await
        {
            return Ok(report);
        }
        require_orlop(client, "`orlop doctor`").await?;
    }

    let problem = if is_dev { None } else { settings_problem(args, target.as_ref().ok()) };
    let has_kubeconfig = target.as_ref().is_ok_and(|target| target.kubeconfig.is_some());
    ensure!(
        !args.probe || has_kubeconfig,
        "--probe needs an administrator's kubeconfig; run it as root on a master, or pass --kubeconfig"
    );

    let mut report = match target {
        Ok(target) => {
            let mut report = orlop_doctor::examine(&target).await;
            if target.is_node {
                super::volume::examine(&target.data, &mut report);
            }
            report
        }
        // A node that has never started because of its settings has nothing else to examine.
        Err(_) if problem.is_some() => Report::default(),
        Err(error) => return Err(error),
    };

    if report.has_reached_api
        && !is_dev
        && let Ok(client) = kubeconfigs.https_client().await
    {
        let is_own_master = kubeconfigs.source() == Source::DataDirectory;
        let layout = Layout::existing(args.api.data_dir()).ok().filter(|_| is_own_master);
        upgrade::examine(&client, layout.map(|it| it.plugin_modules()).as_deref(), &mut report).await;

        ingress_ports::examine(&client, &mut report).await;
        let client = std::sync::Arc::new(client);
        closed_routes::examine(client.clone(), &mut report).await;
        refused_routes::examine(client, &mut report).await;
    }

    for problem in dev_directory.and_then(PolicyProblems::read).unwrap_or_default().problems {
        let remedy = "fix the file; until then, the last valid version stays in effect";
        report.add(Severity::Warning, "policy-not-in-force", "the policy files", &problem, remedy);
    }

    // If the node has exited with this error, it is already reported.
    if let Some((severity, cause)) = problem
        && !report.findings.iter().any(|finding| finding.cause.contains(&cause))
    {
        let remedy =
            "correct the settings, and test them with `orlop check`; until then the node cannot start";
        report.add(severity, "config-invalid", "this machine", &cause, remedy);
        report.findings.rotate_right(1);
        report.findings.sort_by_key(|finding| finding.severity);
    }

    if args.probe {
        probe::run(&kubeconfigs, args.selector.as_deref().unwrap_or_default(), &mut report).await?;
    }
    Ok(report)
}

async fn of_machines(file: &Path) -> Result<Report> {
    let mut report = Report::default();
    for (name, output) in
        orlop_machines::everywhere(&File::read(file)?, &read_only_options(), "doctor --json").await
    {
        match output.map_err(anyhow::Error::from).and_then(|output| Ok(serde_json::from_str(&output)?)) {
            Ok(found) => report.merge(&name, found),
            Err(error) => {
                let remedy = "start the host, or fix SSH access to it; if it has no node yet, run `orlop cluster apply`";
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
            None => of_this_host(args).await,
        }
    });
    let report = match report {
        Ok(report) => report,
        Err(error) => {
            eprintln!("error: {error:#}");
            return Ok(ExitCode::from(2));
        }
    };
    args.output.or_json(args.json).print(&report, || Ok(writeln!(std::io::stdout(), "{report}")?))?;
    if report.findings.iter().any(|finding| finding.code == PROBE_FAILED) {
        return Ok(ExitCode::from(2));
    }
    Ok(u8::from(report.has_errors() || args.strict && !report.findings.is_empty()).into())
}
