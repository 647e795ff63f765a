//! DefaultBinder: delegates binding to the host.

mod binder;

pub use binder::DefaultBinder;
