//! Tests of the HTTPS client against one server, several servers, and misbehaving servers.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod behaviour;
mod cluster;
mod failover;
mod misbehaviour;
mod mock;
