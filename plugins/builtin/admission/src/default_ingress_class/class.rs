//! Selects the default IngressClass. Source: `plugin/pkg/admission/network/defaultingressclass`.

use orlop_sdk::admission::Patch;
use orlop_sdk::apimachinery::json::pointer::text;
use serde_json::{Value, json};
use std::cmp::Reverse;

fn annotation<'v>(object: &'v Value, key: &str) -> Option<&'v Value> {
    object.get("metadata")?.get("annotations")?.get(key)
}

/// The name of the newest class that is marked as default.
fn default_class(classes: &Value) -> Option<&str> {
    let is_default = |class: &&Value| {
        annotation(class, "ingressclass.kubernetes.io/is-default-class").is_some_and(|is| is == "true")
    };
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

/// Returns the patch for a new Ingress. An explicitly empty class is left unchanged.
pub(crate) fn fill_in(ingress: &Value, classes: &Value) -> Patch {
    let mut patch = Patch::new();
    let is_named = ingress.pointer("/spec/ingressClassName").is_some_and(|name| !name.is_null())
        || annotation(ingress, "kubernetes.io/ingress.class").is_some();
    if let Some(class) = default_class(classes).filter(|_| !is_named) {
        patch.set(ingress, &["spec", "ingressClassName"], json!(class));
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(name: &str, created: &str, default: Option<&str>) -> Value {
        let annotations = default.map(|is| json!({"ingressclass.kubernetes.io/is-default-class": is}));
        json!({"metadata": {"name": name, "creationTimestamp": created, "annotations": annotations}})
    }

    fn given(ingress: Value, classes: Value) -> Value {
        serde_json::from_slice(&fill_in(&ingress, &classes).into_bytes()).unwrap_or_default()
    }

    #[test]
    fn the_newest_default_wins() {
        let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
        let spec = || json!({"spec": {"rules": []}});
        let expected = |name: &str| json!([{"op": "add", "path": "/spec/ingressClassName", "value": name}]);
        assert_eq!(
            given(spec(), json!([class("a", new, None), class("b", new, Some("false"))])),
            Value::Null
        );
        let classes = json!([class("a", old, Some("true")), class("b", new, None)]);
        assert_eq!(given(spec(), classes), expected("a"));
        let classes = json!([
            class("a", old, Some("true")),
            class("c", new, Some("true")),
            class("b", new, Some("true"))
        ]);
        assert_eq!(given(spec(), classes), expected("b"));
    }

    #[test]
    fn an_explicit_class_is_kept() {
        let classes = json!([class("a", "2026-01-01T00:00:00Z", Some("true"))]);
        for ingress in [
            json!({"spec": {"ingressClassName": "nginx"}}),
            json!({"spec": {"ingressClassName": ""}}),
            json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "nginx"}}}),
        ] {
            assert_eq!(given(ingress, classes.clone()), Value::Null);
        }
        assert_eq!(given(json!({}), classes)[0]["value"], json!({"ingressClassName": "a"}));
    }
}
