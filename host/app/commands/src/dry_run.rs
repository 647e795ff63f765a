//! Starts the node with `--dry-run`, as its service would start it, for `orlop check`, `orlop doctor` and upgrades.
//!
//! The service also takes flags and variables from `orlop.env`, so the dry run is a process of its own.

use super::config::{self, Parsed};
use orlop_roles::flags::ConfigArgs;
use orlop_roles::flags::DEFAULT_DATA_DIR;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::Chars;

const DATA_DIR_VARIABLE: &str = "ORLOP_DATA_DIR";

#[derive(Debug, thiserror::Error)]
pub(super) enum DryRunError {
    #[error("only root can validate all settings; run this with sudo")]
    NotRoot,
    #[error("cannot read {}: {problem}", file.display())]
    Read { file: PathBuf, problem: io::Error },
    #[error("cannot start a dry run of the node: {0}")]
    Spawn(io::Error),
    /// The error with which the node would exit.
    #[error("{0}")]
    Rejected(String),
}

/// The file with the service's environment.
pub(super) fn environment_file(config: &ConfigArgs) -> PathBuf {
    config.file().with_file_name("orlop.env")
}

/// Returns the variables of the service.
pub(super) fn environment(config: &ConfigArgs) -> Result<BTreeMap<String, String>, DryRunError> {
    let file = environment_file(config);
    match std::fs::read_to_string(&file) {
        Ok(text) => Ok(variables(&text)),
        Err(problem) if problem.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(problem) => Err(DryRunError::Read { file, problem }),
    }
}

/// Returns the flags that the service takes from its environment.
pub(super) fn flags(environment: &BTreeMap<String, String>) -> Vec<String> {
    words(environment.get("ORLOP_FLAGS").map_or("", String::as_str))
}

/// Validates the settings of the node in `data`. Returns the warnings about settings that do not stop its start.
pub(super) fn run(config: &ConfigArgs, parsed: &Parsed, data: &Path) -> Result<Vec<String>, DryRunError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(DryRunError::NotRoot);
    }

    let file = environment_file(config);
    let environment = environment(config)?;
    let flags = flags(&environment);

    let data = match environment.get(DATA_DIR_VARIABLE) {
        Some(of_service) if data == Path::new(DEFAULT_DATA_DIR) => Path::new(of_service),
        _ => data,
    };
    let data = flag_value(&flags, "--data-dir").map_or(data, Path::new);
    let is_worker =
        parsed.is_of_worker || flag_value(&flags, "--server").is_some() || orlop_roles::is_worker(data);

    let mut node = Command::new("/proc/self/exe");
    node.args([if is_worker { "agent" } else { "server" }, "--dry-run"]).args(&flags);
    if !is_worker
        && file.parent() == Some(Path::new("/etc/orlop"))
        && flag_value(&flags, "--policies").is_none()
    {
        // The service unit passes this flag.
        node.args(file.with_file_name("policies").is_dir().then_some(config::PACKAGED_POLICIES));
    }
    node.envs(&environment).env(DATA_DIR_VARIABLE, data);
    if let Some(file) = &config.config {
        node.env(orlop_roles::flags::CONFIG_VARIABLE, file);
    }
    validate(node)
}

/// Runs a node's command that has `--dry-run`. Returns its warnings.
pub(super) fn validate(mut node: Command) -> Result<Vec<String>, DryRunError> {
    let output = node.output().map_err(DryRunError::Spawn)?;
    if output.status.success() {
        let stdout = String::from_utf8_lossy(&output.stdout);
        let warnings = stdout.lines().filter_map(|line| line.strip_prefix("warning: "));
        return Ok(warnings.map(str::to_owned).collect());
    }
    Err(DryRunError::Rejected(config::reason(&String::from_utf8_lossy(&output.stderr))))
}

fn flag_value<'a>(flags: &'a [String], name: &str) -> Option<&'a str> {
    flags.iter().enumerate().find_map(|(at, word)| match word.strip_prefix(name)? {
        "" => flags.get(at + 1).map(String::as_str),
        rest => rest.strip_prefix('='),
    })
}

/// Reads up to the first unquoted character for which `is_end` is true, and removes quotes and backslashes.
fn unquote(chars: &mut Chars<'_>, is_end: fn(char) -> bool) -> String {
    let mut text = String::new();
    let mut quote = None;

    while let Some(c) = chars.next() {
        match c {
            '\\' if quote != Some('\'') => text.extend(chars.next().filter(|escaped| *escaped != '\n')),
            _ if quote == Some(c) => quote = None,
            '"' | '\'' if quote.is_none() => quote = Some(c),
            _ if quote.is_none() && is_end(c) => break,
            _ => text.push(c),
        }
    }
    text
}

/// Parses a systemd `EnvironmentFile`.
fn variables(text: &str) -> BTreeMap<String, String> {
    let text = text.replace("\\\n", "");
    let mut rest = text.as_str();
    let mut variables = BTreeMap::new();

    while !rest.is_empty() {
        let (line, next_lines) = rest.split_once('\n').unwrap_or((rest, ""));
        let assignment = line.split_once('=').filter(|_| !line.trim_start().starts_with(['#', ';']));
        let Some((name, value)) = assignment else {
            rest = next_lines;
            continue;
        };

        // A quoted value can span lines. In any other value, quotes are ordinary characters.
        let value = if value.trim_start().starts_with(['"', '\'']) {
            let mut chars = rest.get(name.len() + 1..).unwrap_or_default().chars();
            let value = unquote(&mut chars, |c| c == '\n');
            rest = chars.as_str();
            value
        } else {
            rest = next_lines;
            value.to_owned()
        };
        variables.insert(name.trim().to_owned(), value.trim().to_owned());
    }
    variables
}

/// Splits the value of a variable as systemd does on a command line.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut chars = text.trim_start().chars();

    while !chars.as_str().is_empty() {
        words.push(unquote(&mut chars, char::is_whitespace));
        chars = chars.as_str().trim_start().chars();
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_file_is_read_like_systemd_does() {
        let text = "# It's a comment\n#A=1\n\nB = two words\nC=\"--x '0 * *' \\\n --data-dir \\\"/a b\\\"\n --y=\"\nD=";
        let all = variables(text);
        assert_eq!(all.keys().collect::<Vec<_>>(), ["B", "C", "D"]);
        assert_eq!(all["B"], "two words");

        let flags = words(&all["C"]);
        assert_eq!(flags, ["--x", "0 * *", "--data-dir", "/a b", "--y="]);
        assert_eq!(flag_value(&flags, "--data-dir"), Some("/a b"));
        assert_eq!(flag_value(&flags, "--data"), None);
    }
}
