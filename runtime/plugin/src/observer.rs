//! Observation of plugin instances: their logs and the cost of their calls.

use crate::admission::{Request, Verdict};
use crate::compile::Digest;
use crate::error::PluginError;
use crate::random::Seed;
use std::fmt::Debug;

/// Receives events from all instances of a runtime, on the calling thread. Implementations must be fast and must not
/// panic.
pub trait Observer: Debug + Send + Sync {
    /// Code of this size is not cached, and is about to be compiled.
    fn compiling(&self, _bytes: usize) {}

    /// A line of a plugin's log. `plugin` is the name in its options, `level` as in `orlop:types/log`.
    fn log(&self, plugin: &str, level: u32, message: &str) {
        let _ = (plugin, level, message);
    }

    /// A line that a handler has logged while it ran for `object`.
    fn log_about(&self, plugin: &str, object: &str, level: u32, message: &str) {
        self.log(plugin, level, &format!("{object}: {message}"));
    }

    /// The host ignored a part of a plugin's result. By default this is a warning in the plugin's log.
    fn ignored(&self, plugin: &str, message: &str) {
        self.log(plugin, 1, message);
    }

    /// Called when a call ends, successfully or not. `fuel` is the fuel consumed, or 0 without metering. `memory_bytes`
    /// is the instance's current linear memory.
    fn called(&self, plugin: &str, fuel: u64, memory_bytes: usize) {
        let _ = (plugin, fuel, memory_bytes);
    }

    /// Whether [`Observer::exchanged`] should currently be called for this plugin.
    fn listens(&self, plugin: &str) -> bool {
        let _ = plugin;
        false
    }

    /// Called with the full input and output of an admission or controller call, if [`Observer::listens`] is true.
    fn exchanged(&self, exchange: &Exchange<'_>) {
        let _ = exchange;
    }
}

/// One call and its result.
#[derive(Clone, Copy, Debug)]
pub struct Exchange<'a> {
    /// Name in the plugin's options.
    pub plugin: &'a str,
    /// The digest of the module.
    pub digest: Digest,
    /// The configuration passed to `init`.
    pub config: &'a [u8],
    /// The seed of the call, if it used random numbers.
    pub seed: Option<Seed>,
    /// The time of the call in milliseconds since the Unix epoch, if it read the wall clock.
    pub now: Option<u64>,
    /// The call.
    pub call: ObservedCall<'a>,
}

/// The input and result of a call.
#[derive(Clone, Copy, Debug)]
pub enum ObservedCall<'a> {
    /// An admission plugin's `mutate`.
    Mutate(&'a [Request], Result<&'a [Verdict], &'a PluginError>),
    /// An admission plugin's `validate`.
    Validate(&'a [Request], Result<&'a [Verdict], &'a PluginError>),
    /// A controller plugin's `reconcile`.
    Reconcile(&'a [u8], Result<&'a [u8], &'a PluginError>),
}
