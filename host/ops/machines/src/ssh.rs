//! Runs scripts as root on another machine, using the system's `ssh`.
//!
//! A script is sent on standard input, so that none of it appears on a command line or in sudo's log.

use crate::file::{Ssh, is_word};
use crate::query::Record;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

/// Maximum output read from a machine, in bytes.
const MAX_BYTES: u64 = 64 << 20;
/// The timeout for the slowest scripts: copying a binary over a slow link, or installing packages.
const TIMEOUT: Duration = Duration::from_mins(30);
/// The timeout for a script that only has to respond.
const SHORT_TIMEOUT: Duration = Duration::from_mins(1);
const OPTIONS: [&str; 4] = ["BatchMode=yes", "ConnectTimeout=15", "ServerAliveInterval=10", "LogLevel=ERROR"];
/// The exit code of `ssh` when it fails itself.
const NO_CONNECTION: i32 = 255;

/// A script could not be run on a machine, or failed there.
#[derive(Debug, thiserror::Error)]
pub enum SshError {
    #[error("`{0}` is not a valid host for ssh")]
    InvalidHost(String),
    #[error("cannot run ssh; install the package openssh-client")]
    Spawn(#[source] std::io::Error),
    #[error("cannot wait for ssh")]
    Wait(#[source] std::io::Error),
    #[error("cannot read {}", path.display())]
    Input { path: std::path::PathBuf, source: std::io::Error },
    #[error("the machine did not finish within 30 minutes")]
    Timeout,
    #[error("no connection: {stderr}; `ssh {host}` must work without a prompt")]
    Connection { host: String, stderr: String },
    #[error("{stderr}; log in as root, or as a user with passwordless sudo")]
    Sudo { stderr: String },
    /// The script exited with an error.
    #[error("{stderr}")]
    Script { stderr: String },
}

/// Quotes `text` as one shell word.
pub(crate) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Removes terminal control characters from a machine's output.
fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).chars().filter(|c| *c == '\n' || !c.is_control()).collect()
}

async fn all(from: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(from) = from {
        let _ = from.take(MAX_BYTES).read_to_end(&mut bytes).await;
    }
    bytes
}

/// Starts a shell on the machine. Returns it with the input that makes it run `script`.
fn start(ssh: &Ssh, to: &Record, script: &str) -> Result<(Child, String), SshError> {
    let host = &to.host;
    if !std::iter::once(host).chain(&to.user).all(|word| is_word(word)) {
        return Err(SshError::InvalidHost(host.clone()));
    }
    let mut command = Command::new("ssh");
    for (flag, file) in [("-F", &ssh.config_file), ("-i", &ssh.identity_file)] {
        command.args(file.iter().flat_map(|file| [flag.as_ref(), file.as_os_str()]));
    }
    command.args(OPTIONS.iter().flat_map(|option| ["-o", option]));
    command.args(to.user.iter().flat_map(|user| ["-l", user]));
    command.args(to.port.map(|port| format!("-p{port}")));
    // A truncated script is an unterminated group, so none of it runs. `dd` reads exactly the script's bytes.
    let script = format!("{{\n{script}\n}}\n");
    let read = format!(r#"eval \"\$(dd bs=1 count={} 2>/dev/null)\""#, script.len());
    let remote = format!(r#"sh -c 's=; [ "$(id -u)" = 0 ] || s="sudo -n"; exec $s sh -c "{read}"'"#);
    command.args(["-T", "--", host, &remote]).kill_on_drop(true);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    Ok((child.map_err(SshError::Spawn)?, script))
}

/// A script that runs until its standard input ends.
pub(crate) struct Session(Child);

impl Session {
    /// Starts `script`, and returns the rest of the first output line that contains `mark`.
    pub(crate) async fn open(ssh: &Ssh, to: &Record, script: &str, mark: &str) -> Option<(Self, String)> {
        let (mut child, script) = start(ssh, to, script).ok()?;
        child.stdin.as_mut()?.write_all(script.as_bytes()).await.ok()?;
        let mut lines = BufReader::new(child.stdout.as_mut()?.take(MAX_BYTES)).split(b'\n');
        let marked = async {
            loop {
                if let Some((_, output)) = printable(&lines.next_segment().await.ok()??).split_once(mark) {
                    return Some(output.to_owned());
                }
            }
        };
        let output = tokio::time::timeout(SHORT_TIMEOUT, marked).await.ok()??;
        Some((Self(child), output))
    }

    /// Lets the script finish.
    pub(crate) async fn close(mut self) {
        // Waiting closes the standard input.
        let _ = tokio::time::timeout(SHORT_TIMEOUT, self.0.wait()).await;
    }
}

/// Runs `script` with the file `input` as its standard input, and returns its output.
pub(crate) async fn run(
    ssh: &Ssh,
    to: &Record,
    script: &str,
    input: Option<&Path>,
) -> Result<String, SshError> {
    let mut input = match input {
        Some(path) => Some(
            tokio::fs::File::open(path)
                .await
                .map_err(|source| SshError::Input { path: path.to_owned(), source })?,
        ),
        None => None,
    };
    let (host, (mut child, script)) = (&to.host, start(ssh, to, script)?);
    let stdin = child.stdin.take();
    // Ignore write errors: if the other side stops reading, it reports why.
    let feed = async {
        let mut stdin = stdin?;
        stdin.write_all(script.as_bytes()).await.ok()?;
        tokio::io::copy_buf(&mut BufReader::with_capacity(1 << 20, input.as_mut()?), &mut stdin).await.ok()
    };
    let (out, err) = (all(child.stdout.take()), all(child.stderr.take()));
    let ended = tokio::time::timeout(TIMEOUT, async { tokio::join!(feed, out, err, child.wait()) }).await;
    let (_, out, err, status) = ended.map_err(|_| SshError::Timeout)?;
    let stderr = printable(&err).trim().trim_start_matches("error: ").to_owned();
    match status.map_err(SshError::Wait)?.code() {
        Some(0) => Ok(printable(&out)),
        Some(NO_CONNECTION) => Err(SshError::Connection { host: host.clone(), stderr }),
        _ if stderr.starts_with("sudo:") || stderr.contains("sudo: not found") => {
            Err(SshError::Sudo { stderr })
        }
        _ => Err(SshError::Script { stderr }),
    }
}
