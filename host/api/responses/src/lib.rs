//! The responses of the routes below `/dashboard/`. The server serializes these types, the CLI and other masters
//! deserialize them, and `cargo xtask dashboard` generates the dashboard's TypeScript types from them.
//!
//! The reader can be older or newer than the server. Unknown fields are therefore ignored, and a field that is added to
//! a type with `Deserialize` needs a default.
//!
//! To save compile time, these types derive `TS` only in tests.
#![forbid(unsafe_code)]

pub mod decisions;
pub mod devices;
pub mod explanation;
pub mod overview;
pub mod plugins;
pub mod queues;
pub mod scheduling;
pub mod search;
pub mod sessions;
pub mod simulation;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod typescript;
