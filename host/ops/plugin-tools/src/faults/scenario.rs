//! What the fault tests need to know about a scenario.

use crate::golden::scenario::{Hints, ObjectId, Scenario};
use crate::golden::{ControllerInput, ControllerRequest, Golden, GoldenError};
use crate::head::Metadata;
use crate::workbench::Workbench;
use orlop_apimachinery::{Gvr, Object};
use orlop_controller_manager::Declaration;
use orlop_plugin::Compiled;
use orlop_plugin::controller::ControllerWorld;
use orlop_types::resources::NAMESPACES;
use std::sync::Arc;

impl Scenario {
    /// Returns the scenario of each request, with its title.
    pub(super) fn read_all(
        workbench: &Workbench,
        compiled: &Compiled,
        test: &Golden,
    ) -> Result<Vec<(String, Arc<Self>)>, GoldenError> {
        let input: ControllerInput = test.prepared(workbench, compiled.manifest())?;
        let slot = workbench.open_slot::<ControllerWorld>(compiled, &test.config());

        // The golden test fails, or it expects that the plugin does not start.
        let Ok(slot) = slot else { return Ok(Vec::new()) };
        let read = |request: &ControllerRequest| {
            let scenario = Self::new(slot.plugin(), &input, request, &Hints::default());
            let scenario = scenario.map_err(|error| test.invalid(error))?;
            Ok((format!("{}: {}", test.name(), request.title()), Arc::new(scenario)))
        };
        input.requests.iter().map(read).collect()
    }

    /// Only a controller with `primaries` has objects whose deletion ends its work.
    pub(super) fn has_primaries(&self) -> bool {
        self.objects.keys().any(|id| self.is_primary_resource(&id.gvr))
    }

    fn is_primary_resource(&self, gvr: &Gvr) -> bool {
        self.declaration.primaries.iter().any(|primary| primary.gvr() == *gvr)
    }

    /// Whether the object is a primary of the test, and not one that the controller has created in its place.
    pub(super) fn is_given_primary(&self, id: &ObjectId, object: &Object) -> bool {
        self.is_primary_resource(&id.gvr)
            && self.objects.get(id).is_some_and(|given| Metadata::of(given).uid == object.uid())
    }

    pub(super) fn deletes_namespace(&self, name: &str) -> bool {
        let id = ObjectId { gvr: NAMESPACES.clone(), namespace: String::new(), name: name.to_owned() };
        self.is_primary_resource(&id.gvr) && self.objects.contains_key(&id)
    }

    pub(super) fn begins_with_deletion(&self) -> bool {
        self.request.is_finalizing()
    }

    /// The resources whose objects may reach the controller after its primary. It always sees its own children.
    pub(super) fn late_resources(&self) -> Vec<Gvr> {
        let Declaration { primaries, owns, .. } = &self.declaration;
        let is_own =
            |gvr: &Gvr| primaries.iter().any(|it| it.gvr() == *gvr) || owns.iter().any(|it| it.gvr() == *gvr);

        let reads = self
            .declaration
            .queries
            .reads
            .iter()
            .map(|it| Gvr::from_api_version(&it.api_version, &it.resource));
        reads.filter(|gvr| !is_own(gvr) && self.objects.keys().any(|id| id.gvr == *gvr)).collect()
    }
}
