//! `orlop check`: reports whether this host meets the requirements of a node. It leaves nothing changed.

use super::dry_run::{self, DryRunError};
use super::{Directories, Output, terminal};
use orlop_apimachinery::ErrorChain;
use orlop_doctor::firewall::{self, Blockage};
use orlop_doctor::notes::{Note, Run};
use orlop_preflight::{Check, Outcome, host, install, storage, which};
use orlop_roles::directories::Layout;
use orlop_roles::driver::Driver;
use orlop_roles::flags::ConfigArgs;
use orlop_roles::requirements;
use std::path::Path;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    directories: Directories,
    /// Container runtime to check for: `runc`, `crun`, or a CRI socket as `unix:///PATH`
    #[arg(long, value_name = "RUNTIME")]
    runtime: Option<Driver>,
    #[command(flatten)]
    output: Output,
}

#[derive(serde::Serialize)]
struct Report<'a> {
    checks: Vec<Entry<'a>>,
}

#[derive(serde::Serialize)]
struct Entry<'a> {
    result: String,
    subject: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<&'a str>,
}

impl<'a> From<&'a Check> for Entry<'a> {
    fn from(check: &'a Check) -> Self {
        let result = check.outcome.label().to_lowercase();
        Self { result, subject: &check.subject, advice: check.advice.as_deref() }
    }
}

/// Exits with code 1 if a node would not work on this host.
pub(crate) fn run(args: &CheckArgs) -> anyhow::Result<ExitCode> {
    let checks = examine(args);

    let report = Report { checks: checks.iter().map(Entry::from).collect() };
    let lines = checks.iter().map(|check| format!("{check}\n"));
    args.output.print(&report, || terminal::print(&String::from_iter(lines)))?;

    Ok(if checks.iter().any(Check::has_failed) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn examine(args: &CheckArgs) -> Vec<Check> {
    let mut checks =
        settings(args).unwrap_or_else(|error| vec![Check::new(Outcome::Invalid, &error.to_string(), "")]);

    checks.extend(programs(args.runtime.as_ref()));
    checks.extend(host::kernel());
    checks.push(Check::recommend(
        "WireGuard",
        host::has_module("wireguard") == Some(true) || which("wireguard-go").is_some(),
        &format!("for --network wireguard without the kernel module, {}", install(&["wireguard-go"])),
    ));
    checks.extend(firewall(args));
    checks.extend(disk(args));
    checks.extend(ports(&args.directories.data_dir));
    checks
}

fn settings(args: &CheckArgs) -> anyhow::Result<Vec<Check>> {
    let note = |warning: &str| Check::new(Outcome::Note, "settings", warning);

    let parsed = super::config::parse(&args.config)?;
    let warnings = match dry_run::run(&args.config, &parsed, &args.directories.data_dir) {
        Err(error @ DryRunError::NotRoot) => return Ok(vec![note(&error.to_string())]),
        result => result?,
    };

    let environment = dry_run::environment_file(&args.config);
    let files = parsed.files.iter().chain([&environment]).filter(|file| file.is_file());
    let files = files.map(|file| Check::new(Outcome::Ok, &file.display().to_string(), ""));
    Ok(files.chain(warnings.iter().map(|warning| note(warning))).collect())
}

fn programs(runtime: Option<&Driver>) -> impl Iterator<Item = Check> {
    let required = requirements::programs(runtime)
        .into_iter()
        .map(|(program, package)| Check::require(program, which(program).is_some(), &install(&[package])));

    let optional = [
        ("kubectl", "kubernetes-client", "to use the cluster"),
        ("mount.nfs", "nfs-common", "for NFS volumes"),
        ("wg", "wireguard-tools", "for --network wireguard"),
    ];
    let apparmor = ("apparmor_parser", "apparmor", "to confine containers with AppArmor");
    let optional = optional.into_iter().chain(orlop_container::kernel::has_apparmor().then_some(apparmor));
    required.chain(optional.map(|(program, package, purpose)| {
        Check::recommend(program, which(program).is_some(), &format!("{purpose}, {}", install(&[package])))
    }))
}

fn firewall(args: &CheckArgs) -> Vec<Check> {
    let is_worker = super::config::parse(&args.config).is_ok_and(|parsed| parsed.is_of_worker);
    let blockages = match firewall::check(Run::read(&args.directories.data_dir), !is_worker) {
        Ok(blockages) => blockages,
        Err(error) => {
            let advice = format!("cannot read its rules, which requires root: {}", ErrorChain(&error));
            return vec![Check::new(Outcome::Note, "host firewall", &advice)];
        }
    };

    let mut checks = Vec::new();
    for (subject, found) in [("host firewall", blockages.pods), ("ports between nodes", blockages.nodes)] {
        if found.is_empty() {
            checks.push(Check::new(Outcome::Ok, subject, ""));
        }
        for Blockage { cause, remedy, .. } in found {
            checks.push(Check::new(Outcome::Note, subject, &format!("{cause}; {remedy}")));
        }
    }
    checks
}

fn disk(args: &CheckArgs) -> Vec<Check> {
    let data = &args.directories.data_dir;
    let mut checks = Vec::new();
    if let Err(error) = Layout::ensure_mounted(data) {
        checks.push(Check::require("data disk", false, &format!("{error:#}")));
    }

    // A runtime behind a socket stores its containers elsewhere.
    let remembered = Layout::existing(data).ok().and_then(|layout| Driver::remembered(&layout));
    if !requirements::is_remote(args.runtime.as_ref().or(remembered.as_ref())) {
        let mut check = storage::file_system(data);
        if check.has_failed() {
            check.advice = check.advice.map(|problem| format!("{problem}; choose another --data-dir"));
        }
        checks.push(check);
    }

    checks.extend(storage::free_space(data));
    checks
}

fn ports(data: &Path) -> [Check; 3] {
    let is_running = Layout::existing(data)
        .is_ok_and(|layout| std::os::unix::net::UnixStream::connect(layout.image_socket()).is_ok());

    host::PORTS.map(|(port, flag)| {
        let advice = format!("already in use; choose another port with {flag}");
        Check::recommend(&format!("port {port}"), is_running || host::is_port_free(port), &advice)
    })
}
