//! Refuses modules that would replace a built-in plugin by accident, and reports the built-in plugins that are replaced.

use orlop_plugin::Manifest;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::{Builtins, PluginSpec};
use orlop_plugin_set::replacement::{Builtin, NameConflict};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The embedded plugins by object name. A manifest is read only when an object requests another module.
pub(super) struct Replaceable {
    builtins: Builtins,
    identities: BTreeMap<&'static str, OnceLock<Option<Builtin>>>,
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
    ) -> Result<(), NameConflict> {
        self.displaced(object, spec).map_or(Ok(()), |builtin| builtin.check(manifest))
    }

    /// Returns the message of the condition `ReplacesBuiltin`, if it applies.
    pub(super) fn describe(&self, active: &ActivePlugin) -> Option<String> {
        let builtin = self.displaced(&active.object, &active.facts.spec)?;
        Some(format!("replaces the built-in {} plugin {}", builtin.kind, builtin.name))
    }
}
