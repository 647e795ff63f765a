//! Several members in one process, over real TLS on the loopback.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod authority;
mod failover;
mod links;
mod members;
mod membership;
mod partitions;
mod room;
mod strangers;
mod suite;
