//! Runs iptables' programs and tells their failures apart.
//!
//! A busy packet filter is not an absent rule: iptables ends with status 4 where it could not get
//! at the rules (somebody else holds the xtables lock, or changes the rules at the same time), and
//! with 1 where what it looked for is not there.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Status of a program that could not get at the rules.
const RESOURCE_PROBLEM: i32 = 4;

/// Pauses between the tries of a program that found the rules busy. Each try waits for the lock
/// itself, see [`WAIT`].
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];

/// Seconds that a program waits for the xtables lock.
pub(crate) const WAIT: [&str; 2] = ["-w", "5"];

/// Why a program of the packet filter did not do what it was told.
#[derive(Debug, thiserror::Error)]
pub enum NetfilterError {
    /// The program is not installed. The operator must install it.
    #[error("`{program}` was not found; install the package {}", if program == "nft" { "nftables" } else { "iptables" })]
    Missing {
        /// The program.
        program: String,
    },
    /// The program could not be started, or its output not be read. Retryable.
    #[error("`{program}` could not be run")]
    Start {
        /// The program.
        program: String,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// Somebody else holds the packet filter; nothing is known about the rules. Retryable.
    #[error("`{command}` could not get at the packet filter, which others use: {message}")]
    Busy {
        /// The command line.
        command: String,
        /// What it wrote to standard error.
        message: String,
    },
    /// The program failed. Retryable where the host changes.
    #[error("`{command}` failed: {message}")]
    Failed {
        /// The command line.
        command: String,
        /// What it ended with; `None` where a signal ended it.
        status: Option<i32>,
        /// What it wrote to standard error.
        message: String,
    },
}

impl NetfilterError {
    /// Whether the program looked for something that is not there: a rule (status 1), or a chain
    /// that a rule would lead to (status 2).
    pub(crate) const fn is_absence(&self) -> bool {
        matches!(self, Self::Failed { status: Some(1 | 2), .. })
    }
}

/// Runs a program, with `input` on its standard input; what it wrote to standard output. Where it
/// finds the packet filter busy it is run again, three times in all.
///
/// Dropping the future kills the program: `iptables-restore` commits a table as a whole or not at
/// all, so a table is never left half written.
///
/// # Errors
///
/// See [`NetfilterError`].
pub async fn run(program: &str, args: &[&str], input: Option<&str>) -> Result<String, NetfilterError> {
    let mut pauses = PAUSES.into_iter();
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
        // Where the program ends early its status says why.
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
    async fn failures_are_told_apart() {
        assert_eq!(run("cat", &[], Some("*nat\nCOMMIT\n")).await.unwrap(), "*nat\nCOMMIT\n");
        let failed = run("sh", &["-c", "echo 'line 2 is bad' >&2; exit 1"], Some("x")).await.unwrap_err();
        assert_eq!(failed.to_string(), "`sh -c echo 'line 2 is bad' >&2; exit 1` failed: line 2 is bad");
        assert!(failed.is_absence());
        let killed = run("sh", &["-c", "kill -9 $$"], None).await.unwrap_err();
        assert!(!killed.is_absence(), "{killed}");
        let missing = run("iptables-of-nobody", &[], None).await.unwrap_err();
        assert_eq!(missing.to_string(), "`iptables-of-nobody` was not found; install the package iptables");
    }

    #[tokio::test]
    async fn a_busy_packet_filter_is_tried_again() {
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
        assert!(!error.is_absence());
        assert_eq!(std::fs::read_to_string(&count).unwrap().lines().count(), 3);
    }
}
