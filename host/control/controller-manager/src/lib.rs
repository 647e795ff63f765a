//! Runs controller plugins: watches, queues, plans and fencing.
//!
//! A controller plugin is a function from a batch of keys, each with its declared inputs, to plans, which are lists of
//! writes. This crate does everything else: shared informers, indexes, deduplicating queues with per-key serialization
//! and backoff, the leader Lease, permission checks, and the writes themselves.
//!
//! The `manager` runs one `controller` for each plugin while it leads. The controller's `watches` turn changes in the
//! shared `cache` into `keys`, `inputs` gathers what each key declares, and `apply` performs the plans that come back.
//! The cache adds indexes to the client's shared informers. A confined controller gets caches and a client of its own.
//!
//! A handler decides one key at a time (`handlers`). The host performs its steps, and then commits its `desired` state.
//!
//! Invariants:
//! - A key is reconciled by one call at a time, and not again until its own writes are visible in the cache. Plugins
//!   therefore need no expectations.
//! - A write is applied only during the leader term in which it was planned.
//! - A plugin that fails, hangs or returns invalid plans delays only its own keys.
//!
//! This crate does not load WebAssembly. [`framework::ControllerPlugin`] is implemented by an adapter over the plugin
//! runtime, and natively in tests.
#![forbid(unsafe_code)]

pub mod declaration;
pub mod foreign_fields;
pub mod framework;
pub mod plan;
pub mod read_view;
pub mod simulation;

mod adapters;
mod api_service;
mod apply;
mod cache;
mod collectable;
mod consistency;
mod controller;
mod counts;
mod desired;
mod filter;
mod handlers;
mod header;
mod inputs;
mod key_state;
mod keys;
mod live;
mod manager;
mod names;
mod paths;
mod progress;
mod resync;
mod thread;
mod watches;

pub use declaration::{Declaration, DeclarationError, Grant};
pub use framework::{
    Clients, ControllerCandidate, ControllerInstance, ControllerPlugin, ControllerSpec, Difference,
    PluginFailure,
};
pub use manager::{Clock, ControllerManager, ControllerStatus, ManagerOptions};
