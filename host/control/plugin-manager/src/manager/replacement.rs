//! Refuses modules that would replace a built-in plugin by accident, and reports the built-in plugins that are replaced.

use super::PluginManager;
use super::revisions::RevisionStore;
use orlop_plugin::{Digest, Kind, Manifest};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::{Builtins, PluginSpec};
use orlop_plugin_set::replacement::{Builtin, NAME_CONFLICT, NameConflict, REPLACEMENT};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// The embedded plugins by object name. A manifest is read only when an object requests another module.
pub(super) struct Replaceable {
    builtins: Builtins,
    identities: BTreeMap<&'static str, OnceLock<Option<Builtin>>>,
}

/// What the cluster has already activated for an object, according to its status. An earlier release may have accepted it.
#[derive(Clone, Default)]
pub(super) struct Established {
    name: String,
    /// Unknown while the plugin is disabled.
    kind: Option<Kind>,
    /// The modules of the active revision and of the targets of rollbacks.
    digests: BTreeSet<String>,
}

impl Established {
    fn includes(&self, manifest: &Manifest, digest: Digest) -> bool {
        let is_update = self.name == manifest.name && self.kind.is_none_or(|kind| kind == manifest.kind);
        is_update || self.digests.contains(&digest.to_string())
    }
}

impl Replaceable {
    pub(super) fn new(builtins: Builtins) -> Self {
        Self { builtins, identities: builtins.iter().map(|(object, _)| (*object, OnceLock::new())).collect() }
    }

    /// Returns the built-in plugin whose place the module of `spec` takes.
    fn displaced(&self, object: &str, spec: &PluginSpec) -> Option<&Builtin> {
        if spec.source.builtin.as_deref() == Some(object) {
            return None;
        }
        self.identities.get(object)?.get_or_init(|| Builtin::find(self.builtins, object)).as_ref()
    }

    /// Checks that a module may run in this object.
    pub(super) fn check(
        &self,
        object: &str,
        spec: &PluginSpec,
        manifest: &Manifest,
        digest: Digest,
        established: &Established,
    ) -> Result<(), NameConflict> {
        let Some(Err(conflict)) = self.displaced(object, spec).map(|builtin| builtin.check(manifest)) else {
            return Ok(());
        };
        if !established.includes(manifest, digest) {
            return Err(conflict);
        }

        tracing::warn!(plugin = object, %conflict, "keeping a plugin that turns off a built-in plugin");
        Ok(())
    }

    /// Returns the reason and the message of the condition `ReplacesBuiltin`, if it applies.
    pub(super) fn describe(&self, active: &ActivePlugin) -> Option<(&'static str, String)> {
        let builtin = self.displaced(&active.object, &active.facts.spec)?;
        let replaces = format!("replaces the built-in {} plugin {}", builtin.kind, builtin.name);

        Some(match builtin.check(active.manifest()) {
            Ok(()) => (REPLACEMENT, replaces),
            Err(_) => {
                let Manifest { kind, name, .. } = &**active.manifest();
                (
                    NAME_CONFLICT,
                    format!("{replaces}, probably by accident: it is the {kind} plugin \"{name}\""),
                )
            }
        })
    }
}

impl PluginManager {
    /// Returns what is established for the object of a built-in plugin, and nothing for any other object.
    pub(super) fn established(&self, name: &str, uid: &str, records: Option<&RevisionStore>) -> Established {
        let observed = self.observed.lock().get(name).filter(|observed| *observed.uid == *uid).cloned();
        let Some(observed) = observed.filter(|_| self.stager.replaceable.identities.contains_key(name))
        else {
            return Established::default();
        };

        let recorded =
            observed.agreed.history.numbers().filter_map(|number| records?.digest(name, uid, number));
        let digests = recorded.chain([observed.agreed.digest.clone()]).collect();
        Established { name: observed.plugin.clone(), kind: observed.kind, digests }
    }
}
