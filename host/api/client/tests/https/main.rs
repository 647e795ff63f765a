//! The API over HTTPS: our own server, several of them, and servers that misbehave.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod behaviour;
mod cluster;
mod failover;
mod misbehaviour;
mod mock;
