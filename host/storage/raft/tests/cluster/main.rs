//! Several members in one process, over real TLS on the loopback.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod authority;
mod failover;
mod invalid_peers;
mod links;
mod members;
mod membership;
mod partitions;
mod slow_links;
mod space;
mod suite;
