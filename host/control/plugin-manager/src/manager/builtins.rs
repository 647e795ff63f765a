//! Decides when an embedded plugin is loaded.

use super::PluginManager;
use super::lifecycle::{Action, Event};
use orlop_plugin::Kind;
use orlop_plugin_set::object::Builtins;
use tokio::task::JoinSet;

/// An older release that finds the object of an admission plugin that it does not have refuses writes. An unused one
/// therefore has no object, and does not stand in the way of a rollback.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Loading {
    Always,
    /// While the policy lists this name.
    IfListed(&'static str),
    /// Once its object has been created. From then on, a deleted object comes back unless it was disabled first.
    OnceCreated,
    /// While a Plugin names it as its source. Few clusters need these.
    OnDemand,
}

pub(super) fn loading(name: &str) -> Loading {
    match name {
        "deny-service-external-ips" => Loading::IfListed("DenyServiceExternalIPs"),
        "user-identity" => Loading::OnceCreated,
        _ if name.starts_with("cloud-") || name == "cluster-autoscaler" => Loading::OnDemand,
        _ => Loading::Always,
    }
}

/// Returns the embedded plugins that are not loaded on demand.
pub(super) fn standing(embedded: Builtins) -> Builtins {
    // This leaks only once per process, and the source table is static too.
    embedded.iter().copied().filter(|(name, _)| loading(name) != Loading::OnDemand).collect::<Vec<_>>().leak()
}

impl PluginManager {
    pub(super) fn runs_without_object(&self, name: &str) -> bool {
        let is_needed = match loading(name) {
            Loading::Always => true,
            Loading::IfListed(plugin) => self.policy.borrow().calls(plugin, true),
            Loading::OnceCreated => self.sets.borrow().plugins.contains_key(name),
            Loading::OnDemand => false,
        };
        is_needed && self.builtins.iter().any(|(builtin, _)| *builtin == name)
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
