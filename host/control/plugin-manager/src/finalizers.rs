//! `status.finalizers`: the finalizers that a plugin's revisions may have left on objects.
//!
//! A finalizer is *stranded* on an object if no deciding revision of any plugin handles it there.
//!
//! - [`holders`]: finds the objects with a stranded finalizer, and releases them or reports their blocked deletion
//! - [`tracker`]: follows all stranded finalizers, and describes them
//! - [`deleted`]: keeps the record of a deleted Plugin

pub(crate) mod deleted;
pub(crate) mod holders;
pub(crate) mod tracker;

use orlop_controller_manager::Declaration;
use orlop_plugin::Manifest;
use orlop_plugin_api::{Finalizer, Namespaces, Plugin};
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::{ActivePlugin, PluginSet};

/// The most recent ones are kept.
const MAX_RECORDED: usize = 256;

/// Returns the finalizers that a module adds and removes if it runs in these namespaces.
pub fn declared(manifest: &Manifest, namespaces: &Namespaces) -> Vec<Finalizer> {
    // The status is rebuilt often, and most controllers have no primaries.
    let section = manifest.controller.as_ref().filter(|section| section.0.get("primaries").is_some());
    let declaration = section.and_then(|section| Declaration::parse(&section.0).ok());

    // A kind whose resource is still unknown has no objects.
    let is_unresolved =
        |name: &str| manifest.kinds.iter().any(|it| it.resource.is_empty() && it.kind == name);
    let primaries = declaration.iter().flat_map(Declaration::finalizers);
    primaries
        .filter(|primary| !is_unresolved(&primary.resource))
        .map(|primary| Finalizer {
            name: primary.finalizer.clone(),
            group: primary.gvr().group.to_string(),
            resource: primary.resource.clone(),
            namespaces: namespaces.clone(),
        })
        .collect()
}

pub(crate) fn of_revision(plugin: &ActivePlugin) -> Vec<Finalizer> {
    declared(plugin.manifest(), &Namespaces::new(plugin.namespaces.clone()))
}

/// Returns the finalizers of the active revisions and the canaries, apart from those of the Plugin `except`.
pub(crate) fn of_set(set: &PluginSet, except: Option<&str>) -> Vec<Finalizer> {
    let canaries = set.candidates.values().filter(|candidate| candidate.mode != Mode::Shadow);
    let deciding = set.plugins.values().chain(canaries.map(|canary| &canary.plugin));
    deciding.filter(|plugin| except != Some(&plugin.object)).flat_map(|plugin| of_revision(plugin)).collect()
}

/// Returns the new `status.finalizers` of a Plugin. A finalizer stays on objects when its revision is replaced or
/// disabled, so it stays in the list until it is `gone` from them.
pub(crate) fn record(plugin: &Plugin, current: &[Finalizer], gone: &[Finalizer]) -> Vec<Finalizer> {
    let mut all = plugin.recorded_finalizers();
    all.retain(|finalizer| !gone.contains(finalizer));
    for finalizer in current {
        finalizer.add_to(&mut all);
    }

    all.drain(..all.len().saturating_sub(MAX_RECORDED));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::Decode as _;
    use serde_json::{Value, json};

    const ALL: &str = "*";

    fn entry(namespaces: Value) -> Value {
        json!({ "name": "example.org/a", "group": "", "resource": "pods", "namespaces": namespaces })
    }

    fn finalizer(namespace: &str) -> Finalizer {
        serde_json::from_value(entry(json!([namespace]))).unwrap()
    }

    #[test]
    fn a_record_keeps_its_namespaces_until_the_finalizer_is_gone() {
        let plugin = json!({ "status": { "finalizers": [entry(json!(["a"]))] } });
        let plugin = Plugin::from_manifest(&plugin).unwrap();
        let current = [finalizer("b")];

        assert_eq!(json!(record(&plugin, &current, &[])), json!([entry(json!(["a", "b"]))]));
        assert_eq!(record(&plugin, &current, &[finalizer("a")]), current);
        assert_eq!(record(&plugin, &[finalizer(ALL)], &[]), [finalizer(ALL)]);
    }

    #[test]
    fn a_record_of_release_0_3_0_has_the_namespaces_of_the_spec() {
        let status = json!({ "finalizers": [{ "name": "example.org/a", "group": "", "resource": "pods" }] });
        let recorded = |namespaces: Value| {
            let plugin = json!({ "spec": { "namespaces": namespaces }, "status": status });
            Plugin::from_manifest(&plugin).unwrap().recorded_finalizers()
        };
        assert_eq!(recorded(json!(["a"])), [finalizer("a")]);
        assert_eq!(recorded(Value::Null), [finalizer(ALL)]);
    }

    #[test]
    fn a_revision_that_is_confined_to_no_namespace_does_not_get_those_of_the_spec() {
        let plugin =
            json!({ "spec": { "namespaces": ["a"] }, "status": { "finalizers": [entry(json!([]))] } });
        let plugin = Plugin::from_manifest(&plugin).unwrap();
        assert_eq!(json!(record(&plugin, &[], &[])), json!([entry(json!([]))]));
    }
}
