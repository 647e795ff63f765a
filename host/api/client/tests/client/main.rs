//! Tests of the client that use `orlop-testkit` or a real API server. Both depend on this crate, so these cannot be unit tests.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod caches;
mod component;
mod events;
mod https;
mod lease;
mod persistence;
mod typed;
