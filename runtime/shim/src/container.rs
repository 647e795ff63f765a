//! The shim's state for a container and its execs.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use orlop_shim::protocol::{EXIT_FILE, Exit, STARTED_FILE};

use crate::streams::{Output, ReadOutcome, Sink};
use crate::sys;

/// The lifecycle phase of a container.
pub(crate) enum Phase {
    /// runc is starting the container. Holds runc's PID and the connection that awaits the reply.
    Starting { runc: i32, connection: u64, step: Step },
    /// The main process is running.
    Running { pid: i32 },
    /// The main process has exited.
    Exited,
}

/// A command of runc that leads to a running container.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Creates and starts it with one process.
    Run,
    Create,
    Start,
}

impl Step {
    pub(crate) const fn subcommand(self) -> &'static str {
        match self {
            Self::Run => "run",
            Self::Create => "create",
            Self::Start => "start",
        }
    }
}

/// A client attached to the streams.
pub(crate) struct Attached {
    pub(crate) connection: u64,
    pub(crate) stdin: Option<OwnedFd>,
    pub(crate) stdout: Option<Sink>,
    pub(crate) stderr: Option<Sink>,
}

impl Attached {
    /// Returns the client's sink for the named stream.
    pub(crate) fn sink(&mut self, name: &str) -> &mut Option<Sink> {
        if name == "stdout" { &mut self.stdout } else { &mut self.stderr }
    }
}

/// A container of this pod.
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) dir: PathBuf,
    pub(crate) log_path: String,
    pub(crate) oom: String,
    pub(crate) phase: Phase,
    pub(crate) log: Option<File>,
    pub(crate) outputs: Vec<Output>,
    /// Write end of its stdin, or a copy of the terminal's master.
    pub(crate) stdin: Option<OwnedFd>,
    pub(crate) stdin_once: bool,
    /// Input that was read from a client but not yet written to the container.
    pub(crate) stdin_pending: Vec<u8>,
    pub(crate) attached: Vec<Attached>,
    /// The socket on which runc sends the terminal.
    pub(crate) console: Option<OwnedFd>,
    pub(crate) terminal: Option<OwnedFd>,
    /// The sequence number of the last reaped process when runc was launched. See `Server::orphans`.
    pub(crate) since: u64,
}

/// A command run in a container.
pub(crate) struct Exec {
    pub(crate) dir: PathBuf,
    /// `None` once the client has disconnected.
    pub(crate) connection: Option<u64>,
    /// runc's PID while it is running, otherwise 0.
    pub(crate) runc: i32,
    /// The command's PID once it has started, otherwise 0.
    pub(crate) pid: i32,
    pub(crate) console: Option<OwnedFd>,
    pub(crate) since: u64,
}

/// Opens a log file for appending.
pub(crate) fn open_log(path: &str) -> io::Result<Option<File>> {
    use std::os::unix::fs::OpenOptionsExt;
    if path.is_empty() {
        return Ok(None);
    }
    fs::OpenOptions::new().append(true).create(true).mode(0o640).open(path).map(Some)
}

/// Reads the PID that runc wrote to `dir/pid`.
pub(crate) fn read_pid(dir: &Path) -> Option<i32> {
    fs::read_to_string(dir.join("pid")).ok()?.trim().parse().ok()
}

/// Receives the terminal that runc has sent.
pub(crate) fn take_terminal(console: &OwnedFd) -> Option<OwnedFd> {
    let connection = sys::accept(console)?;
    let mut name = [0u8; 256];
    sys::receive(&connection, &mut name).ok()??.1.pop()
}

impl Container {
    /// Whether an attached client has not yet read all output of the named stream.
    pub(crate) fn congested(&self, name: &str) -> bool {
        self.attached.iter().any(|client| {
            let sink = if name == "stdout" { &client.stdout } else { &client.stderr };
            sink.as_ref().is_some_and(|sink| !sink.pending.is_empty())
        })
    }

    /// Reads a stream once, for the log and the attached clients.
    pub(crate) fn pump(&mut self, index: usize, buffer: &mut [u8]) -> ReadOutcome {
        let Some(output) = self.outputs.get_mut(index) else { return ReadOutcome::End };
        let name = output.name;
        let got = output.pump(buffer, &mut self.log);
        for client in &mut self.attached {
            let sink = client.sink(name);
            match got {
                ReadOutcome::Bytes(count) => {
                    if let Some(open) = sink {
                        open.pending.extend_from_slice(&buffer[..count]);
                        if !open.flush() {
                            *sink = None;
                        }
                    }
                }
                ReadOutcome::End if sink.as_ref().is_some_and(|sink| sink.pending.is_empty()) => *sink = None,
                ReadOutcome::End | ReadOutcome::Nothing => {}
            }
        }
        got
    }

    /// Reads the remaining output after the container exits, regardless of slow clients. Alternates between the streams
    /// so that neither is finished in the log before the other's lines are written.
    pub(crate) fn drain(&mut self, buffer: &mut [u8]) {
        // A pipe holds 64 KiB. The main loop reads any output that is written after the exit.
        for _ in 0..64 {
            let mut more = false;
            for index in 0..self.outputs.len() {
                let name = self.outputs[index].name;
                self.attached
                    .iter_mut()
                    .filter_map(|client| client.sink(name).as_mut())
                    .for_each(Sink::flush_all);
                more |= matches!(self.pump(index, buffer), ReadOutcome::Bytes(_));
            }
            if !more {
                return;
            }
        }
    }

    /// Forwards a client's input to the container.
    pub(crate) fn pump_stdin(&mut self, client: usize, buffer: &mut [u8]) {
        let Some(from) = self.attached.get(client).and_then(|c| c.stdin.as_ref()) else { return };
        match sys::read(from, buffer) {
            Ok(None) => {}
            Ok(Some(count)) if count > 0 => {
                self.stdin_pending.extend_from_slice(&buffer[..count]);
                self.flush_stdin();
            }
            Ok(_) | Err(_) => {
                self.attached[client].stdin = None;
                if self.stdin_once {
                    self.stdin_once = false;
                    if self.stdin_pending.is_empty() {
                        self.stdin = None;
                    }
                }
            }
        }
    }

    /// Writes as much pending input as possible to the container's stdin.
    pub(crate) fn flush_stdin(&mut self) {
        while !self.stdin_pending.is_empty() {
            let Some(stdin) = &self.stdin else {
                self.stdin_pending.clear();
                return;
            };
            match sys::write(stdin, &self.stdin_pending) {
                Ok(Some(count)) => drop(self.stdin_pending.drain(..count)),
                Ok(None) => return,
                Err(_) => self.stdin = None,
            }
        }
    }

    /// Records on disk that the container has started.
    pub(crate) fn record_start(&self, pid: i32, at: i64) -> io::Result<()> {
        orlop_durable::write(self.dir.join(STARTED_FILE), format!("{pid} {at}\n"), orlop_durable::PUBLIC)
    }

    /// Records the exit status on disk.
    pub(crate) fn record_exit(&self, exit: &Exit) -> io::Result<()> {
        orlop_durable::write(self.dir.join(EXIT_FILE), exit.encode(), orlop_durable::PUBLIC)
    }

    /// Whether the OOM killer killed a process in the container.
    pub(crate) fn was_oom_killed(&self) -> bool {
        let Ok(text) = fs::read_to_string(&self.oom) else { return false };
        text.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count.trim() != "0")
    }
}
