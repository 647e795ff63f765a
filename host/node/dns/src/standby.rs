//! Keeps DNS working for a node's pods while the node's process is stopped or has been killed.
//!
//! The node gives copies of its sockets to a shell, which waits for the end of a pipe and then executes the standby.
//! The sockets never close, so queries wait in the kernel meanwhile. The standby answers from the saved objects, and
//! forwards other names.
//!
//! A token in a file names the current standby. The next node binds the same address with `SO_REUSEPORT` before it
//! replaces the token, so some process always listens. Removing the file ends the standby.

use crate::server::Sockets;
use crate::{Config, Dns, DomainError, SavedObjects};
use nix::sys::socket::{Shutdown, shutdown};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};
use std::{fs, io};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The environment variable that holds the [`Instructions`].
const INSTRUCTIONS: &str = "ORLOP_DNS_STANDBY";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// For how many polls a node may run without replacing the token. It then has no standby, and may need the port.
const MAX_POLLS_WITH_NODE: u32 = 5;
/// How long a standby that has a successor keeps working on the queries that it has received.
const DRAIN: Duration = Duration::from_secs(3);

/// How a node starts its standby.
#[derive(Clone, Debug)]
pub struct Standby {
    /// The program and arguments that call [`run_standby`].
    pub command: Vec<OsString>,
    /// Tells the standby where the saved objects are. After a rollback, the previous release gets this path too.
    pub saved_objects: PathBuf,
    /// The file that holds the token. It need not survive a reboot.
    pub token_file: PathBuf,
    /// A Unix socket that accepts connections while a node runs.
    pub node_socket: PathBuf,
}

/// The standby's settings. After an upgrade, the next release reads them, so new fields must be optional.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Instructions {
    listen: SocketAddrV4,
    domain: String,
    networks: Vec<String>,
    resolv_conf: PathBuf,
    #[serde(rename = "checkpoint")]
    saved_objects: PathBuf,
    token: String,
    token_file: PathBuf,
    node_socket: PathBuf,
}

/// Why the standby cannot serve. Pods have no DNS until the node starts.
#[derive(Debug, thiserror::Error)]
pub enum StandbyError {
    /// The process was not started by a node.
    #[error("{INSTRUCTIONS} is missing or invalid; only a node can start the DNS standby")]
    Instructions,
    /// The node's domain is invalid.
    #[error(transparent)]
    Domain(#[from] DomainError),
    /// Standard output and standard error are not the node's sockets.
    #[error("cannot use the DNS sockets")]
    Sockets(#[source] io::Error),
}

impl Standby {
    /// Starts the waiting shell, and dismisses the previous standby. The new one takes over when the child's standard
    /// input is closed.
    pub(crate) fn arm(&self, config: &Config, sockets: &Sockets) -> io::Result<Child> {
        let instructions = Instructions {
            listen: config.listen,
            domain: config.domain.clone(),
            networks: config.networks.iter().map(ToString::to_string).collect(),
            resolv_conf: match config.resolv_conf.as_os_str().is_empty() {
                true => PathBuf::new(),
                false => std::path::absolute(&config.resolv_conf)?,
            },
            saved_objects: self.saved_objects.clone(),
            token: format!("{:016x}", rand::random::<u64>()),
            token_file: self.token_file.clone(),
            node_socket: self.node_socket.clone(),
        };

        self.token_file.parent().map_or(Ok(()), fs::create_dir_all)?;
        orlop_durable::write_unsynced(&self.token_file, &instructions.token, orlop_durable::PRIVATE)?;

        // A shell needs far less memory than this binary. Its own process group keeps Ctrl-C away from it.
        Command::new("/bin/sh")
            .args(["-c", r#"read -r _; exec "$@""#, "dns-standby"])
            .args(&self.command)
            .env_clear()
            .env(INSTRUCTIONS, serde_json::to_string(&instructions)?)
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(sockets.udp.as_fd().try_clone_to_owned()?)
            .stderr(sockets.tcp.as_fd().try_clone_to_owned()?)
            .spawn()
    }

    /// Makes the current standby exit as soon as it starts.
    pub(crate) fn dismiss(&self) {
        // If the file stays, the standby exits when it finds that this node runs.
        let _ = fs::remove_file(&self.token_file);
    }
}

/// Why a standby ends.
enum End {
    /// A node listens on the same address.
    Replaced,
    Dismissed,
}

impl Instructions {
    fn from_environment() -> Option<Self> {
        serde_json::from_str(&std::env::var(INSTRUCTIONS).ok()?).ok()
    }

    fn config(&self) -> Option<Config> {
        Some(Config {
            listen: self.listen,
            domain: self.domain.clone(),
            networks: self.networks.iter().map(|network| network.parse().ok()).collect::<Option<_>>()?,
            resolv_conf: self.resolv_conf.clone(),
        })
    }

    fn saved_at(&self) -> Option<SystemTime> {
        fs::metadata(&self.saved_objects).and_then(|file| file.modified()).ok()
    }
}

/// Serves on the sockets that are standard output and standard error, until a node runs again or is reset. `load`
/// reads the objects at [`Standby::saved_objects`].
///
/// # Errors
/// [`StandbyError`]
pub async fn run_standby(load: fn(&Path) -> Option<SavedObjects>) -> Result<(), StandbyError> {
    let instructions = Instructions::from_environment().ok_or(StandbyError::Instructions)?;
    let dns = Dns::new(instructions.config().ok_or(StandbyError::Instructions)?)?;
    let restore = || {
        if let Some(saved) = load(&instructions.saved_objects) {
            dns.restore(saved);
        }
    };
    let mut loaded = instructions.saved_at();
    restore();
    let sockets = inherited_sockets().map_err(StandbyError::Sockets)?;

    let watch = async {
        let mut polls_with_node = 0;
        loop {
            match fs::read_to_string(&instructions.token_file) {
                Ok(token) if token != instructions.token => return End::Replaced,
                Err(error) if error.kind() == io::ErrorKind::NotFound => return End::Dismissed,
                _ => {}
            }

            let node_runs = UnixStream::connect(&instructions.node_socket).await.is_ok();
            polls_with_node = if node_runs { polls_with_node + 1 } else { 0 };
            if polls_with_node > MAX_POLLS_WITH_NODE {
                return End::Dismissed;
            }

            // A node of release 0.4 saves its last changes while the standby starts.
            let written = instructions.saved_at();
            if std::mem::replace(&mut loaded, written) != written && written.is_some() {
                restore();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    let lifetime = async {
        if let End::Replaced = watch.await {
            // The kernel gives new clients to the successor: a connected socket can still send to any address.
            let _ = sockets.udp.connect(instructions.listen).await;
            let _ = shutdown(sockets.tcp.as_raw_fd(), Shutdown::Read);
            tokio::time::sleep(DRAIN).await;
        }
    };

    let tasks = TaskTracker::new();
    let cancel = CancellationToken::new();
    tokio::select! {
        never = dns.server.serve(&sockets, &tasks, &cancel) => match never {},
        () = lifetime => Ok(()),
    }
}

fn inherited_sockets() -> io::Result<Sockets> {
    let udp = io::stdout().as_fd().try_clone_to_owned()?;
    let tcp = io::stderr().as_fd().try_clone_to_owned()?;
    Sockets::from_fds(udp, tcp)
}
