//! Loads the plugins that exist at startup, admission plugins first because requests wait for them.
//!
//! Startup waits indefinitely for a previously active revision whose module is in its `PluginRevision` or on disk. It
//! waits only for a limited time for a module that must be fetched, and then continues without that plugin. If it is
//! active in the cluster, its failure policy applies.

use super::Runner;
use crate::manager::lifecycle::Lifecycle;
use orlop_plugin::Kind;
use orlop_plugin_set::object::{PluginSpec, is_unmodified_builtin};

/// An object's role before the restart, in loading order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PreviousRole {
    ActiveAdmission,
    /// Possibly an admission plugin.
    Unknown,
    /// Another kind of plugin, or one that was not active.
    Other,
}

impl Runner<'_> {
    /// Returns when all plugins are staged, or the wait has timed out.
    pub(super) async fn start(&mut self) {
        let manager = self.manager;
        manager.load_builtins(Kind::Admission).await;
        manager.startup.builtins_loaded.send_replace(true);

        self.cache.synced().await;
        self.records.synced().await;
        let mut objects = self.cache.list();
        objects.retain(|it| !is_unmodified_builtin(it) || manager.is_enabled_by_object(it.name()));

        // The built-in plugins that these objects replace stay active if the objects are refused.
        let is_replaced = |name: &&str| {
            let object = objects.iter().find(|object| object.name() == *name);
            object.is_some_and(|object| PluginSpec::of(object).map_or(true, |spec| spec.is_enabled()))
        };
        manager.load(manager.builtins.iter().map(|(name, _)| *name).filter(is_replaced)).await;

        let mut all: Vec<_> = objects.iter().map(|it| (self.previous_role(it.name()), it.name())).collect();
        all.sort_unstable();
        let (admission, others) = all.split_at(all.partition_point(|(role, _)| *role != PreviousRole::Other));
        self.load(admission).await;
        // This cannot fail, because the manager has the sender.
        let _ = manager.startup.exceptions_loaded.subscribe().wait_for(|is_loaded| *is_loaded).await;
        manager.publish();
        manager.startup.users_loaded.send_replace(true);

        // Joining nodes wait for controllers, and the scheduler waits for nodes.
        self.load(others).await;
        for kind in [Kind::Controller, Kind::Scheduler, Kind::Planner] {
            manager.load_builtins(kind).await;
        }
        manager.publish();
        manager.startup.complete.send_replace(true);
    }

    fn previous_role(&self, name: &str) -> PreviousRole {
        let observed = self.observed(name).unwrap_or_default();
        let is_embedded = self.manager.stager.names.embedded_of_kind(Kind::Admission).any(|it| it == name);
        let is_admission = is_embedded || observed.kind == Some(Kind::Admission);

        if is_admission && observed.agreed.number() > 0 {
            PreviousRole::ActiveAdmission
        } else if is_admission || observed.kind.is_none() && !observed.is_refused {
            PreviousRole::Unknown
        } else {
            PreviousRole::Other
        }
    }

    async fn load(&mut self, plugins: &[(PreviousRole, &str)]) {
        for (_, name) in plugins {
            self.reconcile(name).await;
        }

        // Only the wait is limited, because cancelling the rest would lose a result.
        let manager = self.manager;
        let deadline = tokio::time::Instant::now() + manager.startup.timeout;
        while plugins.iter().any(|(_, name)| manager.inspect(name, Lifecycle::is_staging) == Some(true)) {
            match tokio::time::timeout_at(deadline, self.stagings.join_next()).await {
                Ok(Some(Ok(finished))) => self.finish(finished).await,
                Ok(_) => return,
                Err(_) => {
                    return tracing::warn!(
                        "some user plugins are still being staged; continuing without them"
                    );
                }
            }
        }
    }
}
