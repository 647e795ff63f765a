//! The shim's errors. They reach the host as text, on stderr during startup and in replies afterwards.
//!
//! The traits are implemented by hand because the shim runs once per pod and has almost no dependencies.

use std::{fmt, io};

use orlop_shim::sysctl::SysctlError;

/// A failure to start the shim or to handle a request.
#[derive(Debug)]
pub(crate) enum Error {
    /// The command line has too few arguments.
    Usage,
    /// The forked shim exited without reporting a result.
    DiedDuringStartup,
    /// The forked shim failed to start, and sent this message to its parent.
    Startup(String),
    /// A sysctl argument is not of the form `NAME=VALUE`.
    SysctlWithoutValue(String),
    /// The pod may not set a sysctl.
    Sysctl(SysctlError),
    /// The request is malformed, or belongs to another protocol version.
    InvalidRequest,
    /// The request came with fewer or more file descriptors than it needs.
    WrongDescriptors,
    /// The shim is shutting down and starts no more containers.
    ShuttingDown,
    /// The shim has no container with this ID.
    UnknownContainer(String),
    /// The container with this ID is still starting or has exited.
    NotRunning(String),
    /// The container with this ID has exited and cannot be started again.
    AlreadyStarted(String),
    /// The container with this ID was started without a terminal.
    NoTerminal(String),
    /// A runc subcommand failed. The details are in `runc.log`.
    Runc { subcommand: &'static str, code: i32 },
    /// A system call failed. `action` completes "failed to …".
    Io { action: String, source: io::Error },
}

impl Error {
    /// Returns a function for `map_err` that records which action failed. It formats `action` only on failure.
    pub(crate) fn io(action: impl fmt::Display) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { action: action.to_string(), source }
    }

    /// Returns the message for the host, including the cause.
    pub(crate) fn report(&self) -> String {
        match self {
            Self::Io { source, .. } => format!("{self}: {source}"),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage => {
                f.write_str("usage: orlop-shim [--create-and-start] DIR RUNC RUNC_ROOT NAMESPACES HOSTNAME [SYSCTL=VALUE...]")
            }
            Self::DiedDuringStartup => f.write_str("the shim died while starting"),
            Self::Startup(message) => f.write_str(message),
            Self::SysctlWithoutValue(sysctl) => write!(f, "sysctl {sysctl} has no value"),
            Self::Sysctl(error) => error.fmt(f),
            Self::InvalidRequest => f.write_str("invalid request for this version of the shim protocol"),
            Self::WrongDescriptors => f.write_str("the request has the wrong number of file descriptors"),
            Self::ShuttingDown => f.write_str("the sandbox is being stopped"),
            Self::UnknownContainer(id) => write!(f, "container {id} is not known"),
            Self::NotRunning(id) => write!(f, "container {id} is not running"),
            Self::AlreadyStarted(id) => write!(f, "container {id} has been started before"),
            Self::NoTerminal(id) => write!(f, "container {id} has no terminal"),
            Self::Runc { subcommand, code } => write!(f, "runc {subcommand}: exit status {code}"),
            Self::Io { action, .. } => write!(f, "failed to {action}"),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}
