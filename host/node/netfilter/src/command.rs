//! Runs the iptables commands and classifies their failures.
//!
//! A busy ruleset must not be mistaken for a missing rule. iptables exits with code 4 if another process holds the
//! xtables lock or changes the rules concurrently, and with code 1 if the rule does not exist.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// The exit code of a command that could not access the rules.
const RESOURCE_PROBLEM: i32 = 4;

/// The delays before retrying a command that found the rules busy. Each attempt also waits for the lock; see [`WAIT`].
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];

/// The arguments that make a command wait five seconds for the xtables lock.
pub(crate) const WAIT: [&str; 2] = ["-w", "5"];

/// Why an iptables or nftables command failed.
#[derive(Debug, thiserror::Error)]
pub enum NetfilterError {
    /// The command is not installed. The operator must install it.
    #[error("`{program}` was not found; install the package {}", if program == "nft" { "nftables" } else { "iptables" })]
    Missing {
        /// The command's name.
        program: String,
    },
    /// The command could not be started, or its output could not be read. Retryable.
    #[error("failed to run `{program}`")]
    Start {
        /// The command's name.
        program: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Another process is using the rules, so their state is unknown. Retryable.
    #[error("`{command}` failed because another process is changing the firewall rules: {message}")]
    Busy {
        /// The command line.
        command: String,
        /// The command's standard error output.
        message: String,
    },
    /// The command failed. A retry may succeed after the host's configuration changes.
    #[error("`{command}` failed: {message}")]
    Failed {
        /// The command line.
        command: String,
        /// The exit code, or `None` if a signal killed the command.
        status: Option<i32>,
        /// The command's standard error output.
        message: String,
    },
}

impl NetfilterError {
    /// Returns whether the command failed because a rule (exit code 1) or a rule's target chain (exit code 2) does not
    /// exist.
    pub(crate) const fn is_not_found(&self) -> bool {
        matches!(self, Self::Failed { status: Some(1 | 2), .. })
    }
}

/// Runs a command with `input` on standard input and returns its standard output. If the rules are busy, it makes up to
/// three attempts.
///
/// Dropping the future kills the command. `iptables-restore` commits each table atomically, so a table is never left
/// half written.
///
/// # Errors
///
/// See [`NetfilterError`].
pub async fn run(program: &str, args: &[&str], input: Option<&str>) -> Result<String, NetfilterError> {
    let mut pauses = RETRY_DELAYS.into_iter();
    loop {
        let done = run_once(program, args, input).await;
        match pauses.next() {
            Some(pause) if matches!(done, Err(NetfilterError::Busy { .. })) => {
                tokio::time::sleep(pause).await;
            }
            _ => return done,
        }
    }
}

async fn run_once(program: &str, args: &[&str], input: Option<&str>) -> Result<String, NetfilterError> {
    let start = |source: std::io::Error| match source.kind() {
        ErrorKind::NotFound => NetfilterError::Missing { program: program.to_owned() },
        _ => NetfilterError::Start { program: program.to_owned(), source },
    };
    let mut child = Command::new(program)
        .args(args)
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(start)?;
    if let (Some(input), Some(mut stdin)) = (input, child.stdin.take()) {
        // If the command exits early, its exit code reports the cause.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let output = child.wait_with_output().await.map_err(start)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let command = format!("{program} {}", args.join(" "));
    Err(match output.status.code() {
        Some(RESOURCE_PROBLEM) => NetfilterError::Busy { command, message },
        status => NetfilterError::Failed { command, status, message },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failures_are_classified() {
        assert_eq!(run("cat", &[], Some("*nat\nCOMMIT\n")).await.unwrap(), "*nat\nCOMMIT\n");
        let failed = run("sh", &["-c", "echo 'line 2 is bad' >&2; exit 1"], Some("x")).await.unwrap_err();
        assert_eq!(failed.to_string(), "`sh -c echo 'line 2 is bad' >&2; exit 1` failed: line 2 is bad");
        assert!(failed.is_not_found());
        let killed = run("sh", &["-c", "kill -9 $$"], None).await.unwrap_err();
        assert!(!killed.is_not_found(), "{killed}");
        let missing = run("iptables-of-nobody", &[], None).await.unwrap_err();
        assert_eq!(missing.to_string(), "`iptables-of-nobody` was not found; install the package iptables");
    }

    #[tokio::test]
    async fn a_busy_ruleset_is_retried() {
        let temp = tempfile::tempdir().unwrap();
        let count = temp.path().join("tries");
        let busy = |until: usize| {
            let file = count.display();
            format!(
                "echo x >>{file}; [ $(wc -l <{file}) -ge {until} ] || {{ echo locked >&2; exit 4; }}; echo done"
            )
        };
        assert_eq!(run("sh", &["-c", &busy(3)], None).await.unwrap(), "done\n");
        std::fs::remove_file(&count).unwrap();
        let error = run("sh", &["-c", &busy(9)], None).await.unwrap_err();
        assert!(matches!(&error, NetfilterError::Busy { message, .. } if message == "locked"), "{error}");
        assert!(!error.is_not_found());
        assert_eq!(std::fs::read_to_string(&count).unwrap().lines().count(), 3);
    }
}
