//! The plugin runtime, through its public interface.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod controller;
mod extensions;
mod frozen;
mod manifest;
mod misbehaviour;
mod reloads;
mod reserved_key;
mod retired;
mod scheduler;
mod wasi;
