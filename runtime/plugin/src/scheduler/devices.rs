//! The calls of `devices`.

use super::calls::missing;
use super::world::{SchedulerWorld, bindings::exports::orlop::scheduler};
use crate::error::PluginError;
use crate::instance::Instance;
use crate::reserved_key;

fn devices(world: &SchedulerWorld) -> wasmtime::Result<&scheduler::devices::Guest> {
    world.devices.as_ref().ok_or_else(|| missing("devices"))
}

/// Every method fails like [`Instance::call`]. The scheduler validates the results.
impl Instance<SchedulerWorld> {
    /// Returns the devices of a node that could serve a pod, as JSON.
    ///
    /// # Errors
    /// See above.
    pub fn offer_devices(&mut self, pod: &[u8], slot: u32) -> Result<Vec<u8>, PluginError> {
        let pod = &reserved_key::rename(pod);
        self.call(|world, store| devices(world)?.call_offer(store, pod, slot))
    }

    /// Returns a score for each device of an offer.
    ///
    /// # Errors
    /// See above.
    pub fn score_devices(&mut self, pod: &[u8], slot: u32, offer: &[u8]) -> Result<Vec<u8>, PluginError> {
        let pod = &reserved_key::rename(pod);
        self.call(|world, store| devices(world)?.call_score(store, pod, slot, offer))
    }

    /// Sets the order in which the plugin should try the devices that it offered.
    ///
    /// # Errors
    /// See above.
    pub fn prefer_devices(&mut self, pod: &[u8], order: &[String]) -> Result<(), PluginError> {
        let pod = &reserved_key::rename(pod);
        let order: Vec<&str> = order.iter().map(String::as_str).collect();
        self.call(|world, store| devices(world)?.call_prefer(store, pod, &order))
    }
}
