//! Whole loops: the manager, native builds of the plugins, and an API in memory.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod autoscaling;
mod broken;
mod budgets;
mod cleaning;
mod devices;
mod faults;
mod harness;
mod joining;
mod later;
mod leaving;
mod namespaces;
mod nodes;
mod services;
mod sets;
mod volumes;
mod workloads;
