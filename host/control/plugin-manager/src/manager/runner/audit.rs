//! Rechecks that loaded revisions may still run, because the policy, keys and roles can change.
//!
//! All revisions are checked when the policy changes, and periodically because role changes are not announced.

use super::Runner;
use crate::environment::Revision;
use crate::manager::confinement;
use crate::manager::lifecycle::Event;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::access::Reader;
use orlop_plugin_set::object::StageError;
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::policy::admission::is_on_by_default;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Runner<'_> {
    pub(super) async fn check_allowed(&self, plugin: &ActivePlugin) -> Result<(), StageError> {
        if plugin.builtin {
            return Ok(());
        }
        let stager = &self.manager.stager;
        plugin.check_trust(&self.manager.policy.borrow())?;

        let current =
            self.manager.inspect(&plugin.object, |life| (life.uid().to_owned(), life.namespaces().cloned()));
        let (uid, namespaces) = current.unwrap_or_default();
        let namespaces = confinement::effective(&plugin.facts, namespaces.as_ref());
        let reader = Reader {
            object: &plugin.object,
            manifest: plugin.manifest(),
            grants: &plugin.grants,
            namespaces: namespaces.as_ref(),
        };
        reader.check(stager.access.as_ref(), &stager.discovery).await?;

        let revision = Revision {
            object: &plugin.object,
            uid: &uid,
            manifest: plugin.manifest(),
            spec: &plugin.facts.spec,
            namespaces: namespaces.as_ref(),
        };
        stager.environment.check_prerequisites(&revision).await
    }

    /// Stops the revisions that are no longer allowed, and checks the latency of the others.
    pub(super) async fn audit(&mut self) {
        for name in self.names() {
            let loaded: Option<Vec<_>> = self.manager.inspect(&name, |life| life.loaded().cloned().collect());
            for plugin in loaded.unwrap_or_default() {
                match self.check_allowed(&plugin).await {
                    Ok(()) | Err(StageError::UnknownScope(_)) => {}
                    Err(error @ StageError::Review(_)) => {
                        tracing::warn!(plugin = name, %error, "the plugin keeps running")
                    }
                    Err(error) => self.send(&name, Event::Forbidden { plugin, error }).await,
                }
            }
            self.send(&name, Event::Audited).await;
        }
    }

    pub(super) async fn follow_policy(&mut self, previous: &Arc<PluginPolicy>) {
        tracing::info!("plugin policy changed");
        self.warn_of_policy();
        for name in self.names() {
            self.send(&name, Event::PolicyChanged { previous: previous.clone() }).await;
        }
        self.audit().await;
        self.reconcile_builtins();
    }

    /// Warns about dangerous rules, and about plugin names in the policy that are misspelt or not installed yet.
    pub(super) fn warn_of_policy(&self) {
        let policy = self.manager.policy.borrow().clone();
        let installed = self.manager.names().installed();
        let plugins = self.manager.plugins.lock();
        let mut known: BTreeSet<&str> = plugins.values().flat_map(|life| life.names()).collect();
        known.extend(installed.iter().flat_map(|plugin| [plugin.object.as_str(), plugin.manifest.as_str()]));

        // The order always has the default plugins, even where they are not enabled.
        let is_implied = |place: &str, name: &str| place == "admission.order" && is_on_by_default(name);
        for (place, name) in
            policy.names().filter(|(place, name)| !known.contains(name) && !is_implied(place, name))
        {
            let near = orlop_plugin::nearest(name, known.iter().copied()).unwrap_or_default();
            tracing::warn!(
                plugin = name,
                place,
                near,
                "the plugin policy names a plugin that does not exist"
            );
        }
        for (plugin, reason) in policy.risks() {
            tracing::warn!(plugin, "the plugin policy weakens a built-in admission plugin: {reason}");
        }
    }
}
