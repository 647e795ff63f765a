//! The interface between the shim and the host: messages, files, the log format and the sysctls that a pod may set.
//! This library performs no I/O.
//!
//! The shim itself is this crate's binary. To build it small and static, run `cargo rustc --profile shim -p orlop-shim
//! --bin orlop-shim -- -C target-feature=+crt-static`. A plain `cargo build --profile shim -p orlop-shim` also works,
//! but uses about 1.5 MB more per pod.
#![forbid(unsafe_code)]

pub mod log_format;
pub mod protocol;
pub mod sysctl;
