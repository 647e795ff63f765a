//! The pod's supervisor: holds its namespaces, launches its containers through runc, reaps them, writes
//! their logs and records how they ended. It outlives the host, which finds it again by its socket.
//!
//! `orlop-shim DIR RUNC RUNC_ROOT NAMESPACES HOSTNAME [SYSCTL=VALUE…]`: NAMESPACES is a comma list of
//! `net`, `ipc`, `uts`, `pid` and `user=FIRST:COUNT`. The command returns once the supervisor serves its socket in DIR; on
//! failure it says why on stderr.
//!
//! Without arguments it is a CNI plugin, for runtimes that have supervisors of their own: see [`cni`].
//!
//! Invariants: one thread; no allocation that grows with output; nothing is polled on a timer.

mod cni;
mod container;
mod server;
mod setup;
mod streams;
mod sys;

use std::process::ExitCode;

fn main() -> ExitCode {
    if let (Ok(command), 1) = (std::env::var("CNI_COMMAND"), std::env::args_os().len()) {
        return cni::run(&command);
    }
    match setup::run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}
