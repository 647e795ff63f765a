//! Keeps the commands from replacing a built-in plugin by accident.

use super::api::{condition, field, is_built_in};
use super::{attached, show};
use anyhow::Result;
use kube::api::{Api, ResourceExt};
use kube::core::DynamicObject;
use orlop_plugin::Manifest;
use orlop_plugin_set::replacement::{Builtin, NameConflict, REPLACES_BUILTIN};
use orlop_roles::embedded;

/// Returns why the cluster would refuse a module in the object `name`. Writing it would leave the object of the built-in
/// plugin with a spec that is not in effect.
pub(super) async fn conflict(
    plugins: &Api<DynamicObject>,
    name: &str,
    manifest: &Manifest,
) -> Result<Option<NameConflict>> {
    let Some(conflict) = conflict_with_binary(name, manifest) else { return Ok(None) };

    let is_refused = match plugins.get_opt(name).await? {
        Some(plugin) if is_built_in(&plugin) => true,
        // With `orlop attach`, only the cluster knows which built-in plugins it has.
        _ => !attached::is_attached(&plugins.clone().into_client()).await?,
    };
    Ok(is_refused.then_some(conflict))
}

/// The same for a new cluster of this binary.
pub(super) fn conflict_with_binary(name: &str, manifest: &Manifest) -> Option<NameConflict> {
    Builtin::find(embedded::get().plugins, name)?.check(manifest).err()
}

/// Returns which built-in plugin the object replaces, as the predicate of a sentence.
pub(super) fn describe(plugin: &DynamicObject) -> Option<String> {
    condition(plugin, REPLACES_BUILTIN)?["message"].as_str().map(show::printable)
}

/// Whether the object of a built-in plugin holds a module that is not a replacement for it.
pub(super) fn has_conflict(plugin: &DynamicObject) -> bool {
    let builtin = Builtin::find(embedded::get().plugins, &plugin.name_any());
    builtin.is_some_and(|builtin| builtin.name != field(plugin, "/status/plugin"))
}

/// Returns the object names and the manifest names of the built-in plugins.
pub(super) fn reserved_names() -> Vec<String> {
    let builtins = embedded::get().plugins;
    let all = builtins.iter().filter_map(|(object, _)| Builtin::find(builtins, object));
    all.flat_map(|builtin| [builtin.object.to_owned(), builtin.name]).collect()
}
