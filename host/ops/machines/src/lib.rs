//! Creates, changes and upgrades clusters one machine at a time, over SSH.
//!
//! The commands keep no local state. Each inspects the machines and queries the cluster, so it can be run again after
//! an interruption, from any computer.
//!
//! `plan` compares the cluster's [`File`] with what exists, and [`apply`] and [`upgrade`] carry out the steps. They reach
//! each machine through `ssh`. A [`query`] is sent to a master, which answers it from its own API server.
#![forbid(unsafe_code)]

/// Prints a line, and ignores a closed standard output so that the work continues.
#[macro_export]
macro_rules! print_line {
    ($($description:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stdout(), $($description)*);
    }};
}

mod apply;
mod configuration;
mod error;
mod file;
mod fleet;
mod lock;
mod machine;
mod plan;
pub mod query;
mod ssh;
mod upgrade;
pub mod version;

pub use apply::{apply, down, kubeconfig};
pub use configuration::Configuration;
pub use error::{Error, PlanError, Stage, UpgradeError};
pub use file::{File, FileError, Wanted};
pub use fleet::{Options, everywhere};
pub use ssh::SshError;
pub use upgrade::{Target, Upgrade, upgrade};
