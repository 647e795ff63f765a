//! Decides when an embedded plugin is loaded.

use super::PluginManager;
use super::lifecycle::{Action, Event};
use orlop_plugin::Kind;
use orlop_plugin::manifest::admission::OptIn;
use orlop_plugin_set::object::Builtins;
use orlop_plugin_set::policy::PluginName;
use tokio::task::JoinSet;

/// Returns the embedded plugins that a cluster has without a Plugin that names them as its source.
pub(super) fn standing(embedded: Builtins) -> Builtins {
    // Few clusters use a cloud, so its modules are not even unpacked for their manifests.
    let is_for_clouds = |name: &str| name.starts_with("cloud-") || name == "cluster-autoscaler";

    // This leaks only once per process, and the source table is static too.
    embedded.iter().copied().filter(|(name, _)| !is_for_clouds(name)).collect::<Vec<_>>().leak()
}

impl PluginManager {
    /// An older release that finds the object of an admission plugin that it does not have refuses writes. An unused
    /// opt-in plugin therefore has no object, and does not stand in the way of a rollback.
    pub(super) fn runs_without_object(&self, name: &str) -> bool {
        match self.stager.names.opt_in(name) {
            None => self.builtins.iter().any(|(builtin, _)| *builtin == name),
            Some((OptIn::Policy, manifest)) => {
                self.policy.borrow().calls(PluginName { object: name, manifest }, true)
            }
            Some((OptIn::Object, _)) => self.sets.borrow().plugins.contains_key(name),
        }
    }

    /// Whether an embedded plugin is first loaded because of its object.
    pub(super) fn is_enabled_by_object(&self, name: &str) -> bool {
        matches!(self.stager.names.opt_in(name), Some((OptIn::Object, _)))
    }

    /// Loads the built-in plugins of one kind concurrently.
    pub async fn load_builtins(&self, kind: Kind) {
        self.load(self.stager.names.embedded_of_kind(kind)).await;
    }

    pub(super) async fn load(&self, names: impl Iterator<Item = &'static str>) {
        let mut stagings = JoinSet::new();
        for name in
            names.filter(|name| self.runs_without_object(name) && self.inspect(name, |_| ()).is_none())
        {
            for action in self.handle(name, Event::Started, None) {
                if let Action::Stage(job) = action {
                    stagings.spawn(self.run_job(name, job, None));
                }
            }
        }

        while let Some(finished) = stagings.join_next().await {
            if let Ok(finished) = finished {
                self.counts.passed(&finished.progress.passed());
                self.handle(
                    &finished.name,
                    Event::Staged { serial: finished.serial, result: finished.result },
                    None,
                );
            }
        }
    }
}
