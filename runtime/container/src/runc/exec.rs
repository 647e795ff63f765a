//! Exec, attach and port-forward.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::fcntl::OFlag;
use orlop_shim::protocol::{NETNS, Reply, Request};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::unix::pipe;
use tokio::sync::mpsc;

use super::pty::Pty;
use super::shim::{self, Connection};
use super::{Inner, Phase, blocking, container, mounts};
use crate::cri::{
    AttachRequest, Connection as PortConnection, ExecRequest, ExecSession, ExecSyncResponse, NamespaceMode,
    TerminalSize,
};
use crate::error::RuntimeError;

/// The maximum number of bytes that `exec_sync` keeps of each stream.
pub(crate) const MAX_OUTPUT: usize = 16 * 1024 * 1024;
/// How long to keep reading output after a command has exited, in case it left processes behind.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

static SERIAL: AtomicU64 = AtomicU64::new(0);

/// The directory of one exec, which is removed on drop.
struct ExecDirectory(PathBuf);

impl Drop for ExecDirectory {
    fn drop(&mut self) {
        // Three small files on a tmpfs.
        let _ = mounts::remove_directory(&self.0);
    }
}

fn shim_io_error(e: impl Into<io::Error>) -> RuntimeError {
    RuntimeError::io("communicate with the pod's shim", e)
}

fn pipe_pair() -> Result<(OwnedFd, OwnedFd), RuntimeError> {
    nix::unistd::pipe2(OFlag::O_CLOEXEC).map_err(|e| RuntimeError::io("create a pipe", e))
}

fn null(write: bool) -> Result<OwnedFd, RuntimeError> {
    fs::OpenOptions::new()
        .read(!write)
        .write(write)
        .open("/dev/null")
        .map(OwnedFd::from)
        .map_err(|e| RuntimeError::io("open /dev/null", e))
}

fn running(inner: &Inner, id: &str) -> Result<(String, i32), RuntimeError> {
    let container = inner.container(id)?;
    let pid = match *container.phase.borrow() {
        Phase::Running { pid, .. } => pid,
        _ => return Err(RuntimeError::FailedPrecondition(format!("container \"{id}\" is not running"))),
    };
    Ok((container.sandbox_id(), pid))
}

/// Both ends of a command's streams.
struct Streams {
    stdin: Option<pipe::Sender>,
    stdout: Option<pipe::Receiver>,
    stderr: Option<pipe::Receiver>,
    theirs: [OwnedFd; 3],
}

fn streams(stdin: bool, stdout: bool, stderr: bool) -> Result<Streams, RuntimeError> {
    let fail = |e: io::Error| RuntimeError::io("set up the streams", e);
    let (their_in, our_in) = match stdin {
        true => {
            let (read, write) = pipe_pair()?;
            (read, Some(pipe::Sender::from_owned_fd(write).map_err(fail)?))
        }
        false => (null(false)?, None),
    };
    let output = |wanted: bool| match wanted {
        true => {
            let (read, write) = pipe_pair()?;
            Ok::<_, RuntimeError>((write, Some(pipe::Receiver::from_owned_fd(read).map_err(fail)?)))
        }
        false => Ok((null(true)?, None)),
    };
    let (their_out, our_out) = output(stdout)?;
    let (their_err, our_err) = output(stderr)?;
    Ok(Streams { stdin: our_in, stdout: our_out, stderr: our_err, theirs: [their_in, their_out, their_err] })
}

/// Returns the container's process specification with the command replaced.
fn process(directory: &Path, request: &ExecRequest) -> Result<serde_json::Value, RuntimeError> {
    let bytes =
        fs::read(directory.join("config.json")).map_err(|e| RuntimeError::io("read config.json", e))?;
    let mut spec: serde_json::Value =
        serde_json::from_slice(&bytes).map_err(|e| RuntimeError::json("parse config.json", e))?;
    let mut process = spec["process"].take();
    process["args"] = json!(request.cmd);
    process["terminal"] = json!(request.tty);
    if request.tty
        && let Some(env) = process["env"].as_array_mut()
        && !env.iter().any(|e| e.as_str().is_some_and(|e| e.starts_with("TERM=")))
    {
        env.push(json!("TERM=xterm"));
    }
    Ok(process)
}

/// CRI's Exec.
pub(crate) async fn exec(inner: &Arc<Inner>, request: ExecRequest) -> Result<ExecSession, RuntimeError> {
    if request.cmd.is_empty() {
        return Err(RuntimeError::InvalidArgument("no command specified".to_owned()));
    }
    if request.tty && request.stderr {
        return Err(RuntimeError::InvalidArgument("tty and stderr cannot both be true".to_owned()));
    }
    let (sandbox_id, pid) = running(inner, &request.container_id)?;
    let user = inner.container(&request.container_id)?.record.lock().user.clone();
    let run = inner.directories.sandbox_run(&sandbox_id);
    let scratch = ExecDirectory(run.join(format!(
        "exec-{}-{}",
        std::process::id(),
        SERIAL.fetch_add(1, Ordering::Relaxed)
    )));
    let (directory, dir) = (inner.directories.container(&request.container_id), scratch.0.clone());
    let asked = request.clone();
    blocking(move || {
        crate::spec::user::check_groups(Path::new(&format!("/proc/{pid}/root")), &user)?;
        let bytes = serde_json::to_vec(&process(&directory, &asked)?)
            .map_err(|e| RuntimeError::json("encode process.json", e))?;
        fs::create_dir(&dir)
            .and_then(|()| fs::write(dir.join("process.json"), bytes))
            .map_err(|e| RuntimeError::io(format!("write {}/process.json", dir.display()), e))
    })
    .await?;
    let connection = Connection::open(&run).map_err(shim_io_error)?;
    let message = Request::Exec {
        id: request.container_id.clone(),
        dir: scratch.0.to_string_lossy().into_owned(),
        tty: request.tty,
    };
    let mut ours = None;
    if request.tty {
        connection.send(&message, &[]).await.map_err(shim_io_error)?;
    } else {
        let made = streams(request.stdin, request.stdout, request.stderr)?;
        let fds = [made.theirs[0].as_fd(), made.theirs[1].as_fd(), made.theirs[2].as_fd()];
        connection.send(&message, &fds).await.map_err(shim_io_error)?;
        // Drop the command's ends here, so that ours can see EOF.
        ours = Some((made.stdin, made.stdout, made.stderr));
    }
    let terminal = match connection.receive().await.map_err(shim_io_error)? {
        (Reply::Started { .. }, fd) => fd,
        (Reply::Error { message }, _) => {
            let dir = scratch.0.clone();
            let said = blocking(move || Ok(container::runc_error(&dir))).await?;
            return Err(RuntimeError::Runc {
                context: "failed to exec in container",
                message: said.unwrap_or(message),
            });
        }
        _ => return Err(RuntimeError::UnexpectedShimReply),
    };
    let exit = Box::pin(async move {
        let _scratch = scratch;
        loop {
            match connection.receive().await {
                Ok((Reply::Exit { exit, .. }, _)) => return Ok(exit.code),
                Ok(_) => {}
                // The shim is gone, and the command with it.
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(137),
                Err(e) => return Err(shim_io_error(e)),
            }
        }
    });
    if let Some((stdin, stdout, stderr)) = ours {
        return Ok(ExecSession {
            stdin: stdin.map(|s| Box::new(s) as _),
            stdout: stdout.map(|s| Box::new(s) as _),
            stderr: stderr.map(|s| Box::new(s) as _),
            resize: None,
            exit,
        });
    }
    let master = terminal.ok_or_else(|| RuntimeError::Internal("runc did not send a terminal".to_owned()))?;
    let pty = Pty::new(master).map_err(|e| RuntimeError::io("use the terminal", e))?;
    let (sender, mut sizes) = mpsc::channel::<TerminalSize>(4);
    let resized = pty.clone();
    let cancel = inner.config.cancel.clone();
    inner.config.tracker.spawn(async move {
        while let Some(Some(size)) = cancel.run_until_cancelled(sizes.recv()).await {
            if resized.resize(size).is_err() {
                return;
            }
        }
    });
    Ok(ExecSession {
        stdin: request.stdin.then(|| Box::new(pty.clone()) as _),
        stdout: Some(Box::new(pty)),
        stderr: None,
        resize: Some(sender),
        exit,
    })
}

async fn collect(
    stream: Option<Box<dyn AsyncRead + Send + Unpin>>,
    into: &mut Vec<u8>,
    limit: usize,
) -> io::Result<()> {
    let Some(mut stream) = stream else { return Ok(()) };
    let mut chunk = vec![0; 16 * 1024];
    loop {
        let count = stream.read(&mut chunk).await?;
        if count == 0 {
            return Ok(());
        }
        let room = limit - into.len();
        into.extend_from_slice(&chunk[..count.min(room)]);
    }
}

/// CRI's ExecSync.
pub(crate) async fn exec_sync(
    inner: &Arc<Inner>,
    id: &str,
    cmd: Vec<String>,
    timeout: Duration,
    limit: usize,
) -> Result<ExecSyncResponse, RuntimeError> {
    let shown = cmd.join(" ");
    let work = async {
        let request = ExecRequest {
            container_id: id.to_owned(),
            cmd,
            tty: false,
            stdin: false,
            stdout: true,
            stderr: true,
        };
        let session = exec(inner, request).await?;
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let exit_code = {
            let output = async {
                tokio::try_join!(
                    collect(session.stdout, &mut stdout, limit),
                    collect(session.stderr, &mut stderr, limit)
                )
            };
            let mut output = std::pin::pin!(output);
            let mut exit = session.exit;
            tokio::select! {
                code = &mut exit => {
                    let code = code?;
                    // The command has exited, but processes that it left behind may hold its output open forever.
                    let _ = tokio::time::timeout(DRAIN_TIMEOUT, &mut output).await;
                    code
                }
                done = &mut output => {
                    done.map_err(|e| RuntimeError::io("read the command's output", e))?;
                    exit.await?
                }
            }
        };
        Ok(ExecSyncResponse { stdout, stderr, exit_code })
    };
    if timeout.is_zero() {
        return work.await;
    }
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| {
        Err(RuntimeError::DeadlineExceeded(format!(
            "command \"{shown}\" timed out after {}s",
            timeout.as_secs_f64()
        )))
    })
}

/// CRI's Attach.
pub(crate) async fn attach(inner: &Arc<Inner>, request: AttachRequest) -> Result<ExecSession, RuntimeError> {
    let id = request.container_id.clone();
    let (sandbox_id, _) = running(inner, &id)?;
    let config = inner.container(&id)?.record.lock().config.clone();
    let run = inner.directories.sandbox_run(&sandbox_id);
    let stderr = request.stderr && !config.tty;
    let stdin = request.stdin && config.stdin;
    let made = streams(stdin, request.stdout, stderr)?;
    let connection = Connection::open(&run).map_err(shim_io_error)?;
    let message = Request::Attach { id: id.clone(), stdin, stdout: request.stdout, stderr };
    let wanted = [stdin, request.stdout, stderr];
    let fds: Vec<_> = made.theirs.iter().zip(wanted).filter(|(_, w)| *w).map(|(fd, _)| fd.as_fd()).collect();
    connection.send(&message, &fds).await.map_err(shim_io_error)?;
    match connection.receive().await.map_err(shim_io_error)? {
        (Reply::Ok, _) => {}
        (Reply::Error { message }, _) => return Err(RuntimeError::FailedPrecondition(message)),
        _ => return Err(RuntimeError::UnexpectedShimReply),
    }
    let resize = config.tty.then(|| {
        let (sender, mut sizes) = mpsc::channel::<TerminalSize>(4);
        let cancel = inner.config.cancel.clone();
        inner.config.tracker.spawn(async move {
            while let Some(Some(size)) = cancel.run_until_cancelled(sizes.recv()).await {
                let request = Request::Resize { id: id.clone(), width: size.width, height: size.height };
                if shim::call(&run, &request, &[]).await.is_err() {
                    return;
                }
            }
        });
        sender
    });
    Ok(ExecSession {
        stdin: made.stdin.map(|s| Box::new(s) as _),
        stdout: made.stdout.map(|s| Box::new(s) as _),
        stderr: made.stderr.map(|s| Box::new(s) as _),
        resize,
        exit: Box::pin(async move {
            loop {
                match connection.receive().await {
                    Ok((Reply::Exit { exit, .. }, _)) => return Ok(exit.code),
                    Ok(_) => {}
                    Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(137),
                    Err(e) => return Err(shim_io_error(e)),
                }
            }
        }),
    })
}

/// CRI's PortForward. Connects from inside the pod's network namespace on a dedicated thread, because namespaces are
/// per thread. The socket stays in the namespace in which it was created.
pub(crate) async fn port_forward(
    inner: &Arc<Inner>,
    sandbox_id: &str,
    port: u16,
) -> Result<Box<dyn PortConnection>, RuntimeError> {
    let sandbox = inner.sandbox(sandbox_id)?;
    if !sandbox.is_ready() {
        return Err(RuntimeError::FailedPrecondition(format!(
            "sandbox container \"{sandbox_id}\" is not running"
        )));
    }
    let own = sandbox.record.lock().config.security_context.namespace_options.network == NamespaceMode::Pod;
    let netns = own.then(|| inner.directories.sandbox_run(sandbox_id).join(NETNS));
    crate::loopback::connect(netns, port).await
}
