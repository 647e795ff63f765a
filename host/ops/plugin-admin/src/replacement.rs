//! Keeps the commands from replacing a built-in plugin by accident.

use crate::lookup::is_built_in;
use crate::{Session, attached};
use anyhow::Result;
use orlop_plugin::Manifest;
use orlop_plugin_api::{ConditionType, Plugin};
use orlop_plugin_set::object::Builtins;
use orlop_plugin_set::replacement::{Builtin, NameConflict};
use orlop_types::prelude::*;

/// Returns why the cluster would refuse a module in the object `name`. Writing it would leave the object of the built-in
/// plugin with a spec that is not in effect.
pub(crate) async fn conflict(
    session: &Session,
    name: &str,
    manifest: &Manifest,
) -> Result<Option<NameConflict>> {
    let Some(conflict) = conflict_with_binary(session.environment.builtins, name, manifest) else {
        return Ok(None);
    };

    let is_refused = match session.plugins().get_opt(name).await? {
        Some(plugin) if is_built_in(&plugin) => true,
        // With `orlop attach`, only the cluster knows which built-in plugins it has.
        _ => !attached::is_attached(&session.client).await?,
    };
    Ok(is_refused.then_some(conflict))
}

/// The same for a new cluster of this binary.
pub(crate) fn conflict_with_binary(
    builtins: Builtins,
    name: &str,
    manifest: &Manifest,
) -> Option<NameConflict> {
    Builtin::find(builtins, name)?.check(manifest).err()
}

/// Returns which built-in plugin the object replaces, as the predicate of a sentence.
pub fn describe(plugin: &Plugin) -> Option<&str> {
    Some(&plugin.status.find(&ConditionType::ReplacesBuiltin)?.message)
}

/// Whether the object of a built-in plugin holds a module that is not a replacement for it.
pub(crate) fn has_conflict(builtins: Builtins, plugin: &Plugin) -> bool {
    let builtin = Builtin::find(builtins, plugin.name());
    builtin.is_some_and(|builtin| builtin.name != plugin.status.plugin)
}

/// Returns the object names and the manifest names of the built-in plugins.
pub fn reserved_names(builtins: Builtins) -> Vec<String> {
    let all = builtins.iter().filter_map(|(object, _)| Builtin::find(builtins, object));
    all.flat_map(|builtin| [builtin.object.to_owned(), builtin.name]).collect()
}
