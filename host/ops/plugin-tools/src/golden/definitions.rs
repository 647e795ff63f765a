//! The CRDs of a controller's test. Pure.

use crate::head::{Head, Metadata};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::text;
use orlop_controller_manager::{Declaration, simulation};
use orlop_plugin::Manifest;
use orlop_plugin::manifest::KindScope;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// What a test shows about a custom resource.
#[derive(Clone, Default, PartialEq)]
struct Shape {
    kind: Option<String>,
    is_namespaced: Option<bool>,
}

/// The custom resources whose CRDs belong to other projects.
#[derive(Clone, Default, PartialEq)]
pub(super) struct ForeignResources(BTreeMap<Gvr, Shape>);

impl ForeignResources {
    /// Adds those that a controller declares.
    pub(super) fn note_declared(&mut self, manifest: &Manifest, declaration: &Declaration) {
        let named = simulation::named_resources(declaration).into_iter().flatten();
        for gvr in declaration.read_resources().into_iter().chain(named) {
            self.note(manifest, &gvr, "", None);
        }
        for declared in &manifest.kinds {
            let gvr = Gvr::from_api_version(&declared.api_version, &declared.resource);
            self.note(manifest, &gvr, &declared.kind, declared.scope.map(|it| it == KindScope::Namespaced));
        }
        for owned in &declaration.owns {
            self.note(manifest, &owned.gvr(), &owned.kind, None);
        }
    }

    /// Notes an object of the test.
    pub(super) fn note_object(&mut self, manifest: &Manifest, gvr: &Gvr, object: &Value) {
        let Head { kind, metadata, .. } = Head::of(object);
        self.note(manifest, gvr, kind, object.is_object().then_some(!metadata.namespace.is_empty()));
    }

    /// Notes that the plugin addresses an object, and returns whether that changes a CRD. `kind` may be empty. A namespace
    /// proves nothing, because the host ignores it for a cluster-scoped resource.
    pub(super) fn note_use(&mut self, manifest: &Manifest, gvr: &Gvr, kind: &str, namespace: &str) -> bool {
        let before = self.0.get(gvr).cloned();
        self.note(manifest, gvr, kind, namespace.is_empty().then_some(false));
        self.0.get(gvr) != before.as_ref()
    }

    fn note(&mut self, manifest: &Manifest, gvr: &Gvr, kind: &str, is_namespaced: Option<bool>) {
        let name = gvr.group_resource();
        let is_known = !gvr.group.contains('.')
            || orlop_registry::built_in().any(|row| row.gvr.group == gvr.group)
            || manifest.custom_resource_definitions.iter().any(|crd| Metadata::of(crd).name == name);
        if is_known {
            return;
        }

        let shape = self.0.entry(gvr.clone()).or_default();
        shape.is_namespaced = shape.is_namespaced.max(is_namespaced);
        if !kind.is_empty() {
            shape.kind.get_or_insert_with(|| kind.to_owned());
        }
    }

    /// Returns the module's CRDs, and one without a schema for each of these resources.
    pub(super) fn crds(&self, manifest: &Manifest) -> Vec<Value> {
        let mut crds = manifest.custom_resource_definitions.clone();
        for (gvr, shape) in &self.0 {
            // One CRD has all versions of a resource. The first version decides about its kind and scope.
            let same =
                self.0.keys().filter(|other| other.group == gvr.group && other.resource == gvr.resource);
            let versions: Vec<&str> = same.map(|other| &*other.version).collect();
            if versions.first() == Some(&&*gvr.version) {
                crds.push(schemaless_crd(gvr, shape, &versions));
            }
        }
        crds
    }
}

/// Returns a CRD that accepts any object. `gvr` has its storage version.
fn schemaless_crd(gvr: &Gvr, shape: &Shape, versions: &[&str]) -> Value {
    let version = |name: &&str| {
        json!({
            "name": name, "served": true, "storage": *name == gvr.version, "subresources": { "status": {} },
            "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
        })
    };

    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": gvr.group_resource(), "annotations": { "api-approved.kubernetes.io": "unapproved, a test" } },
        "spec": {
            "group": gvr.group,
            "scope": if shape.is_namespaced.unwrap_or(true) { "Namespaced" } else { "Cluster" },
            "names": { "kind": shape.kind.as_deref().unwrap_or(&gvr.resource), "plural": gvr.resource },
            "versions": Vec::from_iter(versions.iter().map(version)),
        },
    })
}

/// Makes the fields optional that an object of the test omits, so that the plugin can change its other fields. The API server
/// already allows that for built-in resources.
pub(super) fn allow_omissions(crds: &mut [Value], gvr: &Gvr, object: &Value) {
    let crd = crds.iter_mut().find(|crd| Metadata::of(crd).name == gvr.group_resource());
    let versions = crd.and_then(|crd| crd["spec"]["versions"].as_array_mut()).into_iter().flatten();
    for schema in versions.filter_map(|version| version.pointer_mut("/schema/openAPIV3Schema")) {
        relax(schema, object);
    }
}

/// The items of lists stay as they are, because their keys must be required.
fn relax(schema: &mut Value, value: &Value) {
    let Some(fields) = value.as_object() else { return };

    if let Some(Value::Array(required)) = schema.get_mut("required") {
        required.retain(|name| fields.contains_key(text(name)));
    }
    for (name, value) in fields {
        if let Some(schema) = schema.get_mut("properties").and_then(|it| it.get_mut(name)) {
            relax(schema, value);
        }
    }
}
