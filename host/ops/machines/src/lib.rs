//! Clusters built, changed and upgraded machine by machine, over SSH.
//!
//! Nothing is kept where the commands run: each one looks at the machines and asks the cluster, so that it can be run again
//! after it was broken off, and from anywhere.
#![forbid(unsafe_code)]

/// Prints a line. Work goes on where nobody reads it any more.
macro_rules! tell {
    ($($words:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stdout(), $($words)*);
    }};
}

pub mod api;
mod apply;
mod file;
mod fleet;
mod lock;
mod machine;
mod plan;
mod ssh;
mod upgrade;
pub mod version;

pub use apply::{apply, down, kubeconfig};
pub use file::{File, Wanted};
pub use fleet::{Options, everywhere};
pub use upgrade::{Target, Upgrade, upgrade};
