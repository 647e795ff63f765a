//! Scripts that run as root on another machine, by the system's `ssh`.
//!
//! A script goes by standard input, so that nothing of it stands on a command line or in the log of sudo.

use crate::api::Record;
use crate::file::{Ssh, is_word};
use anyhow::{Context, Result, bail, ensure};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

/// Bytes that a machine may say.
const MOST: u64 = 64 << 20;
/// For the slowest script: a program that goes over a thin line, or packages that are installed.
const TIMEOUT: Duration = Duration::from_mins(30);
/// For a script that has nothing to do but to answer.
const SHORT: Duration = Duration::from_mins(1);
const OPTIONS: [&str; 4] = ["BatchMode=yes", "ConnectTimeout=15", "ServerAliveInterval=10", "LogLevel=ERROR"];
/// The status with which `ssh` itself fails.
const NO_CONNECTION: i32 = 255;

/// A text as one word of a shell.
pub(crate) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// What a machine said, without what would steer a terminal.
fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).chars().filter(|c| *c == '\n' || !c.is_control()).collect()
}

async fn all(from: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(from) = from {
        let _ = from.take(MOST).read_to_end(&mut bytes).await;
    }
    bytes
}

/// Starts a shell on the machine; returns it, and the bytes that it is to be given to run `script`.
fn start(ssh: &Ssh, to: &Record, script: &str) -> Result<(Child, String)> {
    let host = &to.host;
    ensure!(std::iter::once(host).chain(&to.user).all(|word| is_word(word)), "`{host}` is no host for ssh");
    let mut command = Command::new("ssh");
    for (flag, file) in [("-F", &ssh.config_file), ("-i", &ssh.identity_file)] {
        command.args(file.iter().flat_map(|file| [flag.as_ref(), file.as_os_str()]));
    }
    command.args(OPTIONS.iter().flat_map(|option| ["-o", option]));
    command.args(to.user.iter().flat_map(|user| ["-l", user]));
    command.args(to.port.map(|port| format!("-p{port}")));
    // A script that was cut off is one unfinished group, of which nothing runs. `dd` reads no byte too many.
    let script = format!("{{\n{script}\n}}\n");
    let read = format!(r#"eval \"\$(dd bs=1 count={} 2>/dev/null)\""#, script.len());
    let remote = format!(r#"sh -c 's=; [ "$(id -u)" = 0 ] || s="sudo -n"; exec $s sh -c "{read}"'"#);
    command.args(["-T", "--", host, &remote]).kill_on_drop(true);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    Ok((child.context("cannot run ssh; install the package openssh-client")?, script))
}

/// A script that runs until its standard input ends.
pub(crate) struct Session(Child);

impl Session {
    /// Starts `script`, and returns what follows `mark` in the first line that it prints with that.
    pub(crate) async fn open(ssh: &Ssh, to: &Record, script: &str, mark: &str) -> Option<(Self, String)> {
        let (mut child, script) = start(ssh, to, script).ok()?;
        child.stdin.as_mut()?.write_all(script.as_bytes()).await.ok()?;
        let mut lines = BufReader::new(child.stdout.as_mut()?.take(MOST)).split(b'\n');
        let marked = async {
            loop {
                if let Some((_, said)) = printable(&lines.next_segment().await.ok()??).split_once(mark) {
                    return Some(said.to_owned());
                }
            }
        };
        let said = tokio::time::timeout(SHORT, marked).await.ok()??;
        Some((Self(child), said))
    }

    /// Lets the script end.
    pub(crate) async fn close(mut self) {
        // To wait closes the input.
        let _ = tokio::time::timeout(SHORT, self.0.wait()).await;
    }
}

/// Runs `script`, whose standard input is then the file `input`; returns what it printed.
pub(crate) async fn run(ssh: &Ssh, to: &Record, script: &str, input: Option<&Path>) -> Result<String> {
    let mut input = match input {
        Some(path) => Some(
            tokio::fs::File::open(path).await.with_context(|| format!("cannot read {}", path.display()))?,
        ),
        None => None,
    };
    let (host, (mut child, script)) = (&to.host, start(ssh, to, script)?);
    let stdin = child.stdin.take();
    // Why the other side has stopped reading, it says itself.
    let feed = async {
        let mut stdin = stdin?;
        stdin.write_all(script.as_bytes()).await.ok()?;
        tokio::io::copy_buf(&mut BufReader::with_capacity(1 << 20, input.as_mut()?), &mut stdin).await.ok()
    };
    let (out, err) = (all(child.stdout.take()), all(child.stderr.take()));
    let ended = tokio::time::timeout(TIMEOUT, async { tokio::join!(feed, out, err, child.wait()) }).await;
    let (_, out, err, status) = ended.context("the machine has not finished in half an hour")?;
    let said = printable(&err);
    let said = said.trim().trim_start_matches("error: ");
    match status?.code() {
        Some(0) => Ok(printable(&out)),
        Some(NO_CONNECTION) => bail!("no connection: {said}; `ssh {host}` must get in without a question"),
        _ if said.starts_with("sudo:") || said.contains("sudo: not found") => {
            bail!("{said}; log in as root, or as a user whom sudo asks for no password")
        }
        _ => bail!("{said}"),
    }
}
