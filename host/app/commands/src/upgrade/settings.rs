//! Finds the settings with which this binary would refuse to start the services of this host.
//!
//! A node can get flags from a unit of the operator's or from a shell, so its process is asked how it was started. The
//! files of the packaged service are checked too, because they may have changed since then.

use crate::config::{self, Parsed};
use crate::dry_run;
use anyhow::{Context, Result, ensure};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use orlop_doctor::notes::Service;
use orlop_machines::version::Version;
use orlop_roles::directories::Layout;
use orlop_roles::flags::{CONFIG_VARIABLE, ConfigArgs};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

/// The process ID of a node that `orlop cluster apply` has started on a host without systemd.
const PID_FILE: &str = "/run/orlop-node.pid";
const NODE_UNITS: [&str; 2] = ["orlop-server.service", "orlop-agent.service"];

/// Fails with the problems in the settings of the node in `data`.
pub(super) fn check_node(data: &Path) -> Result<()> {
    let config = config_args();
    let environment_file = dry_run::environment_file(&config);
    let pid = node_pid(data);
    let mut problems = Vec::new();

    // The flags of a stopped node that was started by hand are unknown.
    if pid.map_or_else(|| environment_file.is_file(), is_packaged_service) {
        let parsed = Parsed { files: Vec::new(), is_of_worker: false };
        if let Err(error) = dry_run::run(&config, &parsed, data) {
            let fix = format!("Correct it in {} or {}", environment_file.display(), config.file().display());
            problems.push((error.to_string(), fix));
        }
    }

    if let Some(pid) = pid {
        let repeated =
            repeat(pid).with_context(|| format!("cannot read how the node's process {pid} was started"))?;
        if let Err(error) = dry_run::validate(repeated)
            && problems.iter().all(|(known, _)| *known != error.to_string())
        {
            let fix = "The running node was started with this setting. Correct it, and restart the node";
            problems.push((error.to_string(), fix.to_owned()));
        }
    }
    ensure_none("node", &problems)
}

/// Fails with the problem in the settings of this host's supervisor, if that service is running.
pub(super) fn check_supervisor() -> Result<()> {
    let status = Command::new("systemctl").args(["is-active", "orlop-supervisor.service"]).output();
    if !status.is_ok_and(|output| output.status.success()) {
        return Ok(());
    }

    let config = config_args();
    let Some(problem) = supervisor_problem(&dry_run::environment(&config)?) else { return Ok(()) };
    let fix = format!("Correct it in {}", dry_run::environment_file(&config).display());
    ensure_none("supervisor", &[(problem, fix)])
}

fn config_args() -> ConfigArgs {
    ConfigArgs { config: std::env::var_os(CONFIG_VARIABLE).map(Into::into) }
}

fn ensure_none(role: &str, problems: &[(String, String)]) -> Result<()> {
    let line = |(problem, fix): &(String, String)| {
        // Neither the flag's parser nor the file's knows the name that replaces it.
        let is_renamed = problem.contains("container-runtime-endpoint");
        format!("\n{problem}\n  {fix}{}", if is_renamed { ". The setting is called `runtime`" } else { "" })
    };

    let lines: String = problems.iter().map(line).collect();
    ensure!(problems.is_empty(), "version {} rejects the settings of this {role}:{lines}", Version::own());
    Ok(())
}

/// Returns `None` if the node is stopped, or runs in another PID namespace.
fn node_pid(data: &Path) -> Option<u32> {
    let connection = UnixStream::connect(Layout::existing(data).ok()?.image_socket()).ok()?;
    let pid = getsockopt(&connection, PeerCredentials).ok()?.pid();
    (pid > 0).then(|| pid.cast_unsigned())
}

/// Whether the process will read `orlop.env` when it is restarted.
fn is_packaged_service(pid: u32) -> bool {
    Service::of(pid).is_some_and(|service| NODE_UNITS.contains(&&*service.unit))
        || std::fs::read_to_string(PID_FILE).is_ok_and(|text| text.trim() == pid.to_string())
}

/// Returns a dry run of this binary with the arguments, the environment and the directory of a process.
fn repeat(pid: u32) -> std::io::Result<Command> {
    let process = Path::new("/proc").join(pid.to_string());
    let arguments = std::fs::read(process.join("cmdline"))?;
    let environment = std::fs::read(process.join("environ"))?;

    // The environment has the hidden arguments by their position, so the flag comes last.
    let mut command = Command::new("/proc/self/exe");
    command.args(strings(&arguments).skip(1).map(OsStr::from_bytes)).arg("--dry-run");
    command.current_dir(process.join("cwd")).env_clear();

    for variable in strings(&environment) {
        let mut parts = variable.splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
        command.envs(parts.next().zip(parts.next()));
    }
    Ok(command)
}

/// Splits strings that each end with a zero byte.
fn strings(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.strip_suffix(&[0]).unwrap_or(bytes).split(|byte| *byte == 0)
}

/// A supervisor has no dry run, so only its flags are parsed.
fn supervisor_problem(environment: &BTreeMap<String, String>) -> Option<String> {
    let line = ["orlop", "supervisor"].map(str::to_owned).into_iter().chain(dry_run::flags(environment));
    let matches = match crate::help::command().try_get_matches_from(line) {
        Ok(matches) => matches,
        Err(error) => return Some(config::reason(&error.render().to_string())),
    };

    let matches = matches.subcommand_matches("supervisor")?;
    let is_flag = matches.value_source("log") == Some(clap::parser::ValueSource::CommandLine);
    let filter = if is_flag { matches.get_one("log") } else { environment.get("ORLOP_LOG") };
    orlop_roles::log::filter(filter?).err().map(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_supervisors_flags_and_log_filter_are_checked() {
        let problem =
            |name: &str, value: &str| supervisor_problem(&[(name.to_owned(), value.to_owned())].into());

        assert_eq!(problem("ORLOP_FLAGS", "--server https://master:6443 --log debug"), None);
        assert!(problem("ORLOP_FLAGS", "--backup-to nas:/backups").unwrap().contains("not a local path"));
        assert!(problem("ORLOP_FLAGS", "--log verbose").unwrap().contains("is not a level"));
        assert!(problem("ORLOP_LOG", "warning").unwrap().contains("is not a level"));
    }
}
