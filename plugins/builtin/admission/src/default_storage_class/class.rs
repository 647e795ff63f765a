//! Selects the default StorageClass. Source: `plugin/pkg/admission/storage/storageclass/setdefault`.

use orlop_sdk::admission::Patch;
use orlop_sdk::apimachinery::json::pointer::text;
use serde_json::{Value, json};
use std::cmp::Reverse;

const DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
const CLASS: &str = "volume.beta.kubernetes.io/storage-class";

fn annotation<'v>(object: &'v Value, key: &str) -> Option<&'v Value> {
    object.get("metadata")?.get("annotations")?.get(key)
}

/// The name of the newest class that is marked as default.
fn default_class(classes: &Value) -> Option<&str> {
    let is_default =
        |class: &&Value| DEFAULT.iter().any(|key| annotation(class, key).is_some_and(|is| is == "true"));
    let defaults = classes.as_array().into_iter().flatten().filter(is_default);
    // All object timestamps have the same format, so they sort correctly as strings.
    let order = |class: &&Value| {
        (
            Reverse(text(class, "/metadata/creationTimestamp").to_owned()),
            text(class, "/metadata/name").to_owned(),
        )
    };
    defaults.min_by_key(order).map(|class| text(class, "/metadata/name"))
}

/// Returns the patch for a new PVC. An explicitly empty class requests an existing volume and is left unchanged.
pub(crate) fn fill_in(claim: &Value, classes: &Value) -> Patch {
    let mut patch = Patch::new();
    let is_named = claim.pointer("/spec/storageClassName").is_some_and(|name| !name.is_null())
        || annotation(claim, CLASS).is_some();
    if let Some(class) = default_class(classes).filter(|_| !is_named) {
        patch.set(claim, &["spec", "storageClassName"], json!(class));
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(name: &str, created: &str, key: &str) -> Value {
        json!({"metadata": {"name": name, "creationTimestamp": created, "annotations": {key: "true"}}})
    }

    fn given(claim: Value, classes: &Value) -> Value {
        serde_json::from_slice(&fill_in(&claim, classes).into_bytes()).unwrap_or_default()
    }

    #[test]
    fn the_newest_default_applies_if_no_class_is_set() {
        let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
        let classes =
            json!([class("a", old, DEFAULT[0]), class("b", new, DEFAULT[1]), class("c", new, "other")]);
        let expected = json!([{"op": "add", "path": "/spec/storageClassName", "value": "b"}]);
        assert_eq!(given(json!({"spec": {"accessModes": []}}), &classes), expected);
        assert_eq!(given(json!({"spec": {}}), &json!([class("c", new, "other")])), Value::Null);
        for claim in [
            json!({"spec": {"storageClassName": "fast"}}),
            json!({"spec": {"storageClassName": ""}}),
            json!({"metadata": {"annotations": {CLASS: "fast"}}, "spec": {}}),
        ] {
            assert_eq!(given(claim, &classes), Value::Null);
        }
    }
}
