//! Keeps secrets off the command line of a long-running command, which `ps` shows to every account.
//!
//! The process executes itself again with a placeholder for each secret argument. The argument moves into the
//! environment, which only the same account can read.

use anyhow::{Context, Result};
use std::ffi::{OsStr, OsString};
use std::os::unix::process::{CommandExt, parent_id};
use std::process::Command;

const COMMANDS: [&str; 4] = ["server", "agent", "supervisor", "rejoin"];
const TOKEN: &str = "--token";
const FLAGS: [&str; 3] = [TOKEN, "--manifest-url", "--manifest-url-header"];
const PLACEHOLDER: &str = "<hidden>";

fn variable(position: usize) -> String {
    format!("ORLOP_HIDDEN_ARGUMENT_{position}")
}

/// Returns the command line as the user gave it.
pub(crate) fn original() -> impl Iterator<Item = OsString> {
    std::env::args_os().enumerate().map(|(position, word)| {
        let is_hidden = word.as_encoded_bytes().ends_with(PLACEHOLDER.as_bytes());
        is_hidden.then(|| std::env::var_os(variable(position))).flatten().unwrap_or(word)
    })
}

fn has_url_with_credentials(word: &str) -> bool {
    word.split("://").skip(1).any(|rest| rest.split('/').next().is_some_and(|host| host.contains('@')))
}

/// Returns what to show instead of `word`, if it has a secret.
fn replacement(previous: &OsStr, word: &OsStr) -> Option<String> {
    let word = word.to_string_lossy();
    let flag = word.split_once('=').map(|(flag, _)| flag).filter(|flag| flag.starts_with("--"));
    let is_value = FLAGS.iter().any(|flag| previous == *flag) && !word.starts_with('-');
    let is_secret =
        is_value || flag.is_some_and(|flag| FLAGS.contains(&flag)) || has_url_with_credentials(&word);

    let shown = flag.map_or_else(|| PLACEHOLDER.to_owned(), |flag| format!("{flag}={PLACEHOLDER}"));
    (is_secret && word != shown).then_some(shown)
}

/// Returns only if the command line has no secrets.
///
/// # Errors
/// Fails if the process cannot execute itself.
pub(crate) fn hide() -> Result<()> {
    let line: Vec<OsString> = std::env::args_os().collect();
    if !line.iter().any(|word| COMMANDS.iter().any(|command| word == command)) {
        return Ok(());
    }

    let mut shown = Vec::new();
    let mut hidden = Vec::new();
    for (position, (previous, word)) in (1..).zip(line.iter().zip(line.iter().skip(1))) {
        let Some(replacement) = replacement(previous, word) else {
            shown.push(word.clone());
            continue;
        };
        if previous == TOKEN || replacement.starts_with(TOKEN) {
            warn_if_parent_shows(word);
        }
        shown.push(replacement.into());
        hidden.push((variable(position), word));
    }
    if hidden.is_empty() {
        return Ok(());
    }

    let mut command = Command::new(std::env::current_exe().context("cannot find this binary")?);
    if let Some(name) = line.first() {
        command.arg0(name);
    }
    let error = command.args(shown).envs(hidden).exec();
    Err(error).context("cannot hide the secrets on the command line; set them in the configuration file")
}

/// `sudo` keeps running, with a copy of the arguments.
fn warn_if_parent_shows(token: &OsStr) {
    let parent = std::fs::read(format!("/proc/{}/cmdline", parent_id())).unwrap_or_default();
    if String::from_utf8_lossy(&parent).contains(&*token.to_string_lossy()) {
        eprintln!(
            "warning: `ps` shows the token in the parent process, such as sudo; run `orlop token delete` after the \
             join, and pass the next token in ORLOP_TOKEN or the configuration file"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secret_values_are_replaced_and_only_once() {
        for (previous, word, shown) in [
            ("--token", "a.b.c", Some("<hidden>")),
            ("agent", "--token=a.b.c", Some("--token=<hidden>")),
            ("--manifest-url-header", "Authorization: Basic YQ==", Some("<hidden>")),
            ("agent", "--registry-mirror=docker.io=https://a:b@m/", Some("--registry-mirror=<hidden>")),
            ("--token", "<hidden>", None),
            ("agent", "--token=<hidden>", None),
            ("--token", "--help", None),
            ("--token-auth-file", "tokens.csv", None),
            ("--server", "https://m:6443/a@b", None),
        ] {
            assert_eq!(replacement(previous.as_ref(), word.as_ref()).as_deref(), shown, "{word}");
        }
    }
}
