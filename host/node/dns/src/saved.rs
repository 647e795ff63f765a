//! The objects that DNS answers from until a master has listed the current ones.

use orlop_apimachinery::Object;
use orlop_client::{ListOptions, Persistence};
use orlop_types::resources::{CONFIG_MAPS, ENDPOINT_SLICES, SERVICES};
use std::io;
use std::sync::Arc;

/// The objects that a node has last seen. They may be outdated, which is better than no DNS.
pub struct SavedObjects {
    /// All Services.
    pub services: Vec<Arc<Object>>,
    /// All EndpointSlices.
    pub slices: Vec<Arc<Object>>,
    /// The ConfigMap `kube-dns`, if it exists.
    pub settings: Vec<Arc<Object>>,
}

impl SavedObjects {
    /// Returns `None` unless both Services and EndpointSlices are known, because a name must not be denied for lack of
    /// them. Blocks.
    #[must_use]
    pub fn load(persistence: &Persistence) -> Option<Self> {
        let all = ListOptions::default();
        Some(Self {
            services: persistence.last_known(&SERVICES, &all)?,
            slices: persistence.last_known(&ENDPOINT_SLICES, &all)?,
            settings: persistence.last_known(&CONFIG_MAPS, &crate::settings_selector()).unwrap_or_default(),
        })
    }

    /// Makes [`Self::load`] return these objects. Blocks.
    ///
    /// # Errors
    ///
    /// If some of them are only in memory.
    pub fn import(self, persistence: &Persistence) -> io::Result<()> {
        let all = ListOptions::default();
        let services = persistence.import(&SERVICES, &all, self.services);
        let slices = persistence.import(&ENDPOINT_SLICES, &all, self.slices);
        let settings = persistence.import(&CONFIG_MAPS, &crate::settings_selector(), self.settings);

        services.and(slices).and(settings)
    }
}
