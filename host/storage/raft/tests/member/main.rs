//! One member and its data directory.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod crash;
mod damage;
mod directory;
mod formats;
mod running;
mod store;
