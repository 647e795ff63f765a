//! Bindings of `orlop:planner@1`.

use crate::error::PluginError;
use crate::instance::{Instance, Store, World};
use crate::manifest::{Kind, Manifest};
use crate::{reserved_key, round};

mod bindings {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wasmtime::component::bindgen!({ path: "../../wit/planner", world: "planner" });
}

/// World of planner plugins.
pub struct PlannerWorld(bindings::Planner);

impl World for PlannerWorld {
    const KIND: Kind = Kind::Planner;

    fn new(
        store: &mut Store,
        instance: &wasmtime::component::Instance,
        _manifest: &Manifest,
    ) -> wasmtime::Result<Self> {
        bindings::Planner::new(store, instance).map(Self)
    }
}

impl Instance<PlannerWorld> {
    /// Calls `exchange` with a JSON request. The caller must validate the JSON response.
    ///
    /// # Errors
    /// See [`Instance::call`]. Returns [`PluginError::BadOutput`] if the plugin returns an error.
    pub fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
        // Only the first request of a pass has the time.
        if self.has_clock()
            && let Some(now) = round::time_at(request, &["changes", "now"])
        {
            self.set_time(Some(now));
        }

        self.call_checked(
            |world, store| {
                world.0.orlop_planner_passes().call_exchange(store, &reserved_key::rename(request))
            },
            |_, response| response.map_err(PluginError::bad_output),
        )
    }
}
