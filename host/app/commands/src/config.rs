//! The configuration file and its drop-ins.
//!
//! Their keys are the flags of `orlop server` and `orlop agent`. Each setting that neither the command line nor the
//! environment gives is added to the command line, so both ways share one definition, with its types and checks. For
//! the other commands, the node's settings are defaults.

mod document;
#[cfg(test)]
mod tests;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use document::Settings;
pub(super) use document::reason;
use orlop_kubeconfig::{ClusterFlags, current_cluster, dev_cluster};
use orlop_machines::Configuration;
use orlop_roles::directories::is_dev_cluster;
use orlop_roles::flags::{CONFIG_VARIABLE, ConfigArgs};
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

const MAX_FILE_SIZE: u64 = 1 << 20;
const ROLES: [&str; 2] = ["server", "agent"];
/// The settings that other commands also take, because they act on the same node.
const SHARED: [&str; 2] = ["data-dir", "runtime"];
/// The service units pass this flag. It is their default and not a user's choice.
pub(super) const PACKAGED_POLICIES: &str = "--policies=/etc/orlop/policies";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("cannot read {}: {problem}", file.display())]
    Read { file: PathBuf, problem: io::Error },
    #[error("{}:{line}:{column}: {problem}", file.display())]
    Invalid { file: PathBuf, line: usize, column: usize, problem: String },
    #[error("the settings in {} do not fit together: {problem}", file.display())]
    Conflict { file: PathBuf, problem: String },
}

fn read_file(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_SIZE {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    Ok(bytes)
}

fn is_drop_in(file: &Path) -> bool {
    file.extension().is_some_and(|it| it == "yaml" || it == "yml")
        && file.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b"."))
}

/// Checks that `role` accepts the configuration files of another host.
///
/// # Errors
/// Returns the first mistake.
pub(super) fn validate_remote(
    role: &str,
    Configuration { main, files }: &Configuration,
) -> Result<(), ConfigError> {
    let root = super::help::command();
    let directory = main.with_added_extension("d");
    let mut settings = Settings::new();
    for (file, bytes) in files {
        if file == main || file.parent() == Some(&directory) && is_drop_in(file) {
            document::merge(file, bytes, &root, &[role], &mut settings)?;
        }
    }

    // A worker's leftover token would let the master join, and then fail its next start.
    if role == "server" && settings.contains_key("token") != settings.contains_key("join") {
        let problem = "a master needs both `token` and `join`, or neither".to_owned();
        return Err(ConfigError::Conflict { file: main.clone(), problem });
    }
    Ok(())
}

/// Returns the files in the order in which they apply. Only a file that the user named must exist.
fn list_files(args: &ConfigArgs) -> Result<Vec<PathBuf>, ConfigError> {
    let directory = args.file().with_added_extension("d");
    let listed = std::fs::read_dir(&directory).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = match listed {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|problem| ConfigError::Read { file: directory, problem })?,
    };
    files.retain(|file| is_drop_in(file));
    files.sort();
    if args.config.is_some() || args.file().is_symlink() || args.file().exists() {
        files.insert(0, args.file().to_owned());
    }
    Ok(files)
}

/// Reads and merges all files. Their keys must be flags of one of `roles`.
fn read_settings(args: &ConfigArgs, root: &Command, roles: &[&str]) -> Result<Settings, ConfigError> {
    let mut settings = Settings::new();
    for file in list_files(args)? {
        let bytes = read_file(&file).map_err(|problem| ConfigError::Read { file: file.clone(), problem })?;
        document::merge(&file, &bytes, root, roles, &mut settings)?;
    }
    Ok(settings)
}

/// Checks each key and value of the files. Whether they fit together is up to a dry run of the node.
///
/// # Errors
/// Returns the first mistake.
pub(super) fn parse(args: &ConfigArgs) -> Result<Parsed, ConfigError> {
    let root = super::help::command();
    let is_of_worker = read_settings(args, &root, &ROLES)?.contains_key("server");
    if is_of_worker {
        read_settings(args, &root, &["agent"])?;
    }
    Ok(Parsed { files: list_files(args)?, is_of_worker })
}

/// Configuration files whose keys and values are valid.
#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) files: Vec<PathBuf>,
    pub(super) is_of_worker: bool,
}

/// Returns the innermost subcommand of a command line.
fn innermost<'a>(command: &'a Command, matches: &'a ArgMatches) -> (&'a Command, &'a ArgMatches) {
    let inner =
        matches.subcommand().and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches)));
    inner.map_or((command, matches), |(command, matches)| innermost(command, matches))
}

/// Adds the configured settings to a command line, or to the defaults in `root`.
///
/// # Errors
/// Fails if the command needs the files, and one is unreadable or invalid.
pub(super) fn complete(root: &mut Command, mut line: Vec<OsString>) -> Result<Vec<OsString>, ConfigError> {
    // Mistakes and `--help` are left to the final parse.
    let Ok(all) = root.clone().ignore_errors(true).try_get_matches_from(&line) else { return Ok(line) };
    let (name, (command, matches)) = (all.subcommand_name().unwrap_or_default(), innermost(root, &all));
    let is_wanted = |key: &str| {
        let is_default = |id| matches!(matches.value_source(id), None | Some(ValueSource::DefaultValue));
        command.get_arguments().any(|arg| arg.get_long() == Some(key) && is_default(arg.get_id().as_str()))
    };
    let is_role = ROLES.contains(&name);
    // A supervisor and a development cluster are not nodes, and have their own data directories.
    if !is_role && (matches!(name, "supervisor" | "dev") || !SHARED.into_iter().any(is_wanted)) {
        return Ok(line);
    }

    // A user who has selected a development cluster must not act on the node that is installed on this host.
    let defaults_to_node = !is_role && name != "check" && is_wanted("data-dir");
    if let Some(directory) = defaults_to_node.then(selected_dev_directory).flatten() {
        set_default(root, &all, "data-dir", directory.as_os_str());
        return Ok(line);
    }

    let given = matches.try_get_one::<PathBuf>("config").ok().flatten().cloned();
    let files = ConfigArgs { config: given.or_else(|| std::env::var_os(CONFIG_VARIABLE).map(PathBuf::from)) };
    let mut settings =
        match read_settings(&files, root, if is_role { std::slice::from_ref(&name) } else { &ROLES }) {
            // These two report the error among their results.
            Err(_) if matches!(name, "check" | "doctor") => return Ok(line),
            // A user who cannot read the file cannot read the node's data either, and uses a kubeconfig.
            Err(ConfigError::Read { problem, .. })
                if !is_role && problem.kind() == ErrorKind::PermissionDenied =>
            {
                return Ok(line);
            }
            read => read?,
        };

    let packaged = line.iter().position(|word| word == PACKAGED_POLICIES).filter(|_| is_role);
    if let Some((at, policies)) = packaged.and_then(|at| Some((at, settings.remove("policies")?))) {
        line.splice(at..=at, policies.into_iter().map(OsString::from));
    }
    settings.retain(|key, _| (is_role || SHARED.contains(&&**key)) && is_wanted(key));
    if is_role {
        line.extend(settings.into_values().flatten().map(OsString::from));
        return Ok(line);
    }

    for (key, flags) in &settings {
        if let Some((_, value)) = flags.first().and_then(|flag| flag.split_once('=')) {
            set_default(root, &all, key, value.as_ref());
        }
    }
    Ok(line)
}

/// Returns the data directory of the development cluster whose own kubeconfig comes first, unless another cluster is
/// current.
fn selected_dev_directory() -> Option<PathBuf> {
    let kubeconfigs = ClusterFlags::default().kubeconfigs();
    let directory = dev_cluster::directory_of(kubeconfigs.named_files().first()?)?;
    let is_current = || {
        let merged = kubeconfigs.read().ok();
        merged.as_ref().and_then(current_cluster).is_none_or(dev_cluster::is_marked)
    };
    (is_dev_cluster(&directory) && is_current()).then_some(directory)
}

/// Sets the default of a flag of the innermost subcommand.
fn set_default(command: &mut Command, matches: &ArgMatches, flag: &str, value: &OsStr) {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(inner) = command.find_subcommand_mut(name)
    {
        return set_default(inner, matches, flag, value);
    }

    // clap needs static defaults, and a process parses its command line once.
    let value: &'static OsStr = value.to_owned().leak();
    let set = |arg: clap::Arg| if arg.get_long() == Some(flag) { arg.default_value(value) } else { arg };
    *command = std::mem::take(command).mut_args(set);
}
