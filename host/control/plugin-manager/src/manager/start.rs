//! Loads the plugins that exist at startup, admission plugins first because requests wait for them.
//!
//! Startup waits indefinitely for a previously active revision whose module is in its `PluginRevision` or on disk. It
//! waits only for a limited time for a module that must be fetched, and then admits requests without that plugin. The
//! exception is a mandatory admission plugin that is active in the cluster; see [`super::enforcement`].

use super::report;
use super::{PluginManager, Session, USER_IDENTITY};
use crate::object::{PluginSpec, is_unmodified_builtin};
use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use std::sync::Arc;

/// An object's role before the restart, in loading order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PreviousRole {
    /// An active admission plugin.
    ActiveAdmission,
    /// Possibly an admission plugin.
    Unknown,
    /// Another kind of plugin, or one that was not active.
    Other,
}

impl PluginManager {
    /// Loads the initial plugins. Returns when all are staged or the wait has timed out.
    pub(super) async fn start(self: &Arc<Self>, session: &mut Session) {
        // Requests wait until admission is complete: first the built-in plugins, then the user plugins.
        self.load_builtins(Kind::Admission).await;
        self.builtins_loaded.send_replace(true);
        session.cache.synced().await;
        session.revision_store.synced().await;
        let mut changed = session.cache.list();
        changed.retain(|object| !is_unmodified_builtin(object) || object.name() == USER_IDENTITY);
        // The built-in plugins that these objects replace stay active if the objects are refused.
        let enabled = |name: &&str| {
            let object = changed.iter().find(|o| o.name() == *name);
            object.is_some_and(|o| PluginSpec::of(o).map_or(true, |s| s.is_enabled()))
        };
        self.load(self.builtins.iter().map(|(name, _)| *name).filter(enabled)).await;

        let mut all: Vec<_> = changed.into_iter().map(|object| (self.past(&object), object)).collect();
        all.sort_by(|(a, left), (b, right)| (a, left.name()).cmp(&(b, right.name())));
        let (admission_plugins, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(past, _)| *past != PreviousRole::Other);
        for (_, object) in &admission_plugins {
            self.reconcile(session, object.name()).await;
        }
        self.wait_for(session, &admission_plugins).await;
        self.publish();
        self.users_loaded.send_replace(true);

        for (_, object) in &others {
            self.reconcile(session, object.name()).await;
        }
        self.wait_for(session, &others).await;
        // Joining nodes wait for controllers, and the scheduler waits for nodes.
        self.load_builtins(Kind::Controller).await;
        self.load_builtins(Kind::Scheduler).await;
        self.load_builtins(Kind::Planner).await;
        self.complete.send_replace(true);
    }

    fn past(&self, object: &Object) -> PreviousRole {
        let admission = Kind::Admission.as_str();
        let embedded = self.stager.names.embedded_of_kind(Kind::Admission).any(|name| name == object.name());
        let (kind, state) = (report::said(object, "kind"), report::said(object, "state"));
        if kind == admission || embedded {
            return if report::revisions(object).0 > 0 {
                PreviousRole::ActiveAdmission
            } else {
                PreviousRole::Unknown
            };
        }
        if kind.is_empty() && state != report::State::Refused.as_str() {
            PreviousRole::Unknown
        } else {
            PreviousRole::Other
        }
    }

    /// Processes finished stagings until these objects are done or the timeout expires.
    async fn wait_for(&self, session: &mut Session, objects: &[(PreviousRole, Arc<Object>)]) {
        let is_staging = || {
            let entries = self.entries.lock();
            objects.iter().any(|(_, o)| entries.get(o.name()).is_some_and(|e| e.staging.is_some()))
        };

        // Only the wait is limited, because cancelling the rest would lose a result.
        let deadline = tokio::time::Instant::now() + self.startup_timeout;
        while is_staging() {
            match tokio::time::timeout_at(deadline, session.staging.join_next()).await {
                Ok(Some(staged)) => _ = self.staged(session, staged).await,
                Ok(None) => return,
                Err(_) => {
                    return tracing::warn!(
                        "some user plugins are still being staged; continuing without them"
                    );
                }
            }
        }
    }
}
