//! DefaultBinder: delegates binding to the host.

mod binder;

pub use binder::DefaultBinder;

orlop_sdk::export_scheduler!(DefaultBinder);
