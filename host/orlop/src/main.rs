//! A Kubernetes-compatible cluster in one binary.
//!
//! This crate is compiled last, so it has only the allocator and the embedded files. The code is in `host/app`.

mod allocator;
mod embedded;

use std::process::ExitCode;

fn main() -> ExitCode {
    orlop_roles::embedded::register(embedded::contents());
    orlop_commands::main()
}
