//! The per-pod shim. It holds the pod's namespaces, launches its containers through runc, reaps them, writes their logs
//! and records their exit status. It outlives the host process, which reconnects through its socket.
//!
//! Usage: `orlop-shim [--create-and-start] DIR RUNC RUNC_ROOT NAMESPACES HOSTNAME [SYSCTL=VALUE…]`. NAMESPACES is a
//! comma-separated list of `net`, `ipc`, `uts`, `pid` and `user=FIRST:COUNT`. The command returns once the shim is
//! listening on its socket in DIR, or prints an error to stderr.
//!
//! Without arguments, the binary is a CNI plugin for runtimes that have their own shims: see [`cni`].
//! With `--probe`, it is the program in the doctor's pods: see [`probe`].
//!
//! Invariants: the shim has one thread, no allocation grows with container output, and nothing is polled on a timer.

mod cni;
mod container;
mod error;
mod probe;
mod server;
mod setup;
mod streams;
mod sys;

use std::process::ExitCode;

fn main() -> ExitCode {
    if let (Ok(command), 1) = (std::env::var("CNI_COMMAND"), std::env::args_os().len()) {
        return cni::run(&command);
    }
    if std::env::args_os().nth(1).is_some_and(|argument| argument == "--probe") {
        return probe::run(&std::env::args().skip(2).collect::<Vec<_>>());
    }
    match setup::run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}", error.report());
            ExitCode::FAILURE
        }
    }
}
