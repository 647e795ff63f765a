//! Converts a built-in type of the registry to a CRD. No I/O.
//!
//! Invariant: kube-apiserver keeps every field that Orlop's API server would keep.

use orlop_apimachinery::schema::openapi::{self, Dialect, Docs};
use orlop_registry::{Column, Resource};
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use serde_json::{Map, Value, json};

/// Returns the CRD with this name, or `None` if the registry lacks its type.
pub(crate) fn definition(name: &str) -> Option<Value> {
    let (plural, group) = name.split_once('.')?;
    let row = orlop_registry::find(group, "v1", plural)?;

    let columns = row.strategy.columns().iter().filter_map(|column| printer_column(&row.kind, column));
    let fields = row.strategy.selectable_fields().iter();
    let fields: Vec<_> = fields.map(|field| json!({ "jsonPath": format!(".{}", field.name) })).collect();

    let version = json!({
        "name": row.gvr.version,
        "served": true,
        "storage": true,
        "schema": { "openAPIV3Schema": schema(row)? },
        "additionalPrinterColumns": columns.collect::<Value>(),
        "selectableFields": (!fields.is_empty()).then_some(fields),
        "subresources": row.subresource("status").map(|_| json!({ "status": {} })),
    });

    Some(json!({
        "apiVersion": CUSTOM_RESOURCE_DEFINITIONS.api_version(),
        "kind": "CustomResourceDefinition",
        "metadata": { "name": name },
        "spec": {
            "group": group,
            "scope": if row.namespaced { "Namespaced" } else { "Cluster" },
            "names": { "plural": plural, "kind": row.kind },
            "versions": [crate::without_nulls(version)],
        },
    }))
}

fn schema(row: &Resource) -> Option<Value> {
    let set = orlop_registry::schemas();
    let id = set.by_kind(&row.gvk())?;
    let types = openapi::schemas(set, &Docs::index(orlop_registry::DOCS), [id], Dialect::V2);

    let mut root = types.get(&openapi::full_name(&set.get(id)?.name))?.clone();
    root["properties"]["metadata"] = json!({ "type": "object" });
    make_structural(&mut root, &types)?;
    add_validations(&row.kind, &mut root);
    Some(root)
}

/// Inlines references, and removes what a CRD does not support.
fn make_structural(schema: &mut Value, types: &Map<String, Value>) -> Option<()> {
    let schema = schema.as_object_mut()?;
    if let Some(reference) = schema.remove("$ref") {
        let (_, name) = reference.as_str()?.rsplit_once('/')?;
        for (key, value) in types.get(name)?.as_object()? {
            schema.entry(key).or_insert_with(|| value.clone());
        }
    }

    schema.retain(|key, value| match key.as_str() {
        "x-kubernetes-group-version-kind"
        | "x-kubernetes-patch-strategy"
        | "x-kubernetes-patch-merge-key" => false,
        // kube-apiserver would reject the empty `source.inline` of a revision.
        "format" => value != "byte",
        _ => true,
    });
    if !schema.contains_key("type") {
        schema.insert("x-kubernetes-preserve-unknown-fields".to_owned(), true.into());
    }

    schema.iter_mut().try_for_each(|(key, value)| match key.as_str() {
        "properties" => {
            value.as_object_mut()?.values_mut().try_for_each(|field| make_structural(field, types))
        }
        "items" | "additionalProperties" => make_structural(value, types),
        _ => Some(()),
    })
}

/// Adds the checks that the type's strategy makes in code.
fn add_validations(kind: &str, root: &mut Value) {
    let immutable = json!([{ "rule": "self == oldSelf", "message": "field is immutable" }]);
    let namespaces = json!({
        "minItems": 1,
        "maxItems": 256,
        "items": { "pattern": "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$" },
    });
    let namespace_patterns =
        json!({ "maxItems": 256, "items": { "pattern": "^[a-z0-9*]([-a-z0-9*]{0,61}[a-z0-9*])?$" } });

    let patch = match kind {
        "Plugin" => json!({ "properties": { "spec": { "properties": {
            "exemptNamespaces": namespace_patterns,
            "existingViolations": { "enum": ["Allow", "Deny"] },
            "mode": { "enum": ["Deny", "Warn"] },
            "namespaces": namespaces,
            "workloads": { "enum": ["Deny", "Ignore", "Warn"] },
        }}}}),
        "PolicyException" => json!({ "properties": { "spec": {
            "x-kubernetes-validations": [{
                "rule": "has(self.namespaces) && size(self.namespaces) > 0 || has(self.objects) && size(self.objects) > 0",
                "message": "set namespaces, objects or both",
            }],
            "properties": {
                "namespaces": namespace_patterns,
                "objects": { "maxItems": 256, "items": { "properties": {
                    "kind": { "pattern": "^[A-Z][-A-Za-z0-9]{0,62}$" },
                    "name": { "pattern": "^[^/]{1,253}$" },
                }}},
                "policies": {
                    "minItems": 1,
                    "maxItems": 256,
                    "items": { "pattern": "^[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?$" },
                },
                "reason": { "pattern": "\\S", "maxLength": 512 },
            },
        }}}),
        "PluginRevision" => json!({
            "required": ["spec"],
            "properties": { "spec": {
                "x-kubernetes-validations": immutable,
                "properties": {
                    "digest": { "pattern": "^(sha256:[0-9a-fA-F]{64})?$" },
                    "namespaces": namespaces,
                    "plugin": { "minLength": 1 },
                    "revision": { "minimum": 1 },
                },
            }},
        }),
        // CEL cannot compute SHA-256. The guard and every reader compare the name with the data.
        "PluginChunk" => json!({ "properties": {
            "metadata": { "properties": { "name": { "type": "string", "pattern": "^[0-9a-f]{64}$" } } },
            "data": { "x-kubernetes-validations": immutable },
        }}),
        "PluginPolicy" => json!({ "properties": {
            "metadata": { "properties": { "name": { "type": "string", "enum": ["default"] } } },
        }}),
        _ => return,
    };
    json_patch::merge(root, &patch);
}

/// Returns `None` for the name, which kube-apiserver adds.
fn printer_column(kind: &str, column: &Column) -> Option<Value> {
    let path = match (kind, &*column.name) {
        ("Plugin", "Kind") => ".status.kind",
        ("Plugin", "State") => ".status.state",
        ("Plugin", "Revision") => ".status.activeRevision",
        ("Plugin", "Candidate") => ".status.candidateRevision",
        ("Plugin", "Standby") => ".status.standbyRevision",
        ("Plugin", "Digest") => ".status.activeDigest",
        ("Plugin", "Failures") => ".status.failures",
        ("PluginRevision", "Plugin") => ".spec.plugin",
        ("PluginRevision", "Revision") => ".spec.revision",
        ("PluginRevision", "Kind") => ".spec.kind",
        ("PluginRevision", "Digest") => ".spec.digest",
        ("PluginRevision", "Failures") => r#".status.conditions[?(@.status=="False")].reason"#,
        ("Plugin" | "PluginRevision", "Stage") => ".status.stage",
        ("Plugin" | "PluginRevision", "Message") => ".status.message",
        ("PolicyException", "Policies") => ".spec.policies",
        ("PolicyException", "Namespaces") => ".spec.namespaces",
        ("PolicyException", "Objects") => ".spec.objects",
        ("PolicyException", "Expires") => ".spec.expires",
        ("PolicyException", "Reason") => ".spec.reason",
        (_, "State") => ".status.conditions[0].reason",
        (_, "Message") => ".status.conditions[0].message",
        (_, "Age") => ".metadata.creationTimestamp",
        _ => return None,
    };

    Some(json!({
        "name": column.name,
        "type": if column.name == "Age" { "date" } else { column.r#type },
        "description": column.description,
        "priority": column.priority,
        "jsonPath": path,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crds::{NAMES, PLUGINS};
    use orlop_apimachinery::json::list;

    #[test]
    fn every_column_but_the_name_has_a_path() {
        for name in NAMES {
            let row = orlop_registry::find("orlop.dev", "v1", name.trim_end_matches(".orlop.dev")).unwrap();
            let crd = definition(name).unwrap();
            let columns = list(&crd["spec"]["versions"][0]["additionalPrinterColumns"]);
            assert_eq!(columns.len() + 1, row.strategy.columns().len(), "{name}");
        }
    }

    #[test]
    fn untyped_and_unknown_fields_are_preserved() {
        let crd = definition(PLUGINS).unwrap();
        let root = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        for schema in [&root["spec"], &root["status"], &root["spec"]["properties"]["config"]] {
            assert_eq!(schema["x-kubernetes-preserve-unknown-fields"], true);
        }
    }
}
