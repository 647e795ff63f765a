//! Correlates the old and new values of an update. Fields correspond by name, and the items of a list of type `map` by
//! their keys.
//!
//! Source: `apiserver/pkg/cel/common/equality.go`.

use crate::json::{items, text};
use serde_json::Value;
use std::collections::HashMap;

/// The items that a list had before an update.
pub(super) struct OldItems<'v> {
    keys: &'v [Value],
    by_key: HashMap<Vec<Option<&'v Value>>, &'v Value>,
}

impl<'v> OldItems<'v> {
    /// Empty unless `schema` is that of a list of type `map`.
    pub(super) fn new(schema: &'v Value, old: Option<&'v Value>) -> Self {
        let mut this = Self { keys: items(schema, &["x-kubernetes-list-map-keys"]), by_key: HashMap::new() };
        if let Some(old) = old.and_then(Value::as_array).filter(|_| is_map_list(schema)) {
            this.by_key = old.iter().rev().map(|item| (this.key(item), item)).collect();
        }
        this
    }

    /// The old item with the keys of `item`.
    pub(super) fn of(&self, item: &'v Value) -> Option<&'v Value> {
        if self.by_key.is_empty() { None } else { self.by_key.get(&self.key(item)).copied() }
    }

    fn key(&self, item: &'v Value) -> Vec<Option<&'v Value>> {
        self.keys.iter().map(|key| item.get(key.as_str()?)).collect()
    }
}

fn is_map_list(schema: &Value) -> bool {
    text(schema, &["x-kubernetes-list-type"]) == "map"
}

/// Whether two values are equal, apart from the order of lists of type `map`.
pub(super) fn is_equivalent(schema: &Value, new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Array(list), Value::Array(before)) if is_map_list(schema) => {
            let (old_items, new_items) = (OldItems::new(schema, Some(old)), OldItems::new(schema, Some(new)));
            let schema = &schema["items"];
            // If an item now occurs twice, it has replaced another one.
            list.len() == before.len()
                && new_items.by_key.len() == old_items.by_key.len()
                && list
                    .iter()
                    .all(|item| old_items.of(item).is_some_and(|old| is_equivalent(schema, item, old)))
        }
        (Value::Object(fields), Value::Object(before)) => {
            fields.len() == before.len()
                && fields.iter().all(|(key, value)| {
                    let schema = schema["properties"].get(key).unwrap_or(&schema["additionalProperties"]);
                    before.get(key).is_some_and(|old| is_equivalent(schema, value, old))
                })
        }
        _ => new == old,
    }
}

#[cfg(test)]
mod tests {
    use super::super::{patterns::Patterns, validate};
    use orlop_apimachinery::field::Path;
    use serde_json::{Value, json};

    fn errors(old: &Value, new: &Value) -> Vec<String> {
        let short = json!({"type": "string", "maxLength": 2});
        let item = json!({"type": "object", "properties": {"name": {"type": "string"}, "text": short}});
        let schema = json!({"type": "object", "properties": {
            "text": short,
            "other": {"type": "integer"},
            "part": {"type": "object", "required": ["missing"], "additionalProperties": {"type": "integer"}},
            "atomic": {"type": "array", "items": short},
            "set": {"type": "array", "x-kubernetes-list-type": "set", "items": short},
            "keyed": {"type": "array", "maxItems": 2, "items": item,
                "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
        }});
        let errors = validate::update(&Patterns::default(), &schema, new, Some(old), &Path::root());
        errors.into_iter().map(|error| error.field).collect()
    }

    #[test]
    fn an_update_is_checked_where_it_changes_values() {
        let (a, b, c) = (json!({"name": "a", "text": "long"}), json!({"name": "b"}), json!({"name": "c"}));
        for (old, new, wanted) in [
            (json!({"text": "long"}), json!({"text": "long", "other": 1}), &[][..]),
            // The message is the same, but the value is not.
            (json!({"text": "long"}), json!({"text": "longer"}), &["text"]),
            (json!({"part": {"a": 1}}), json!({"part": {"a": 2}}), &["part.missing"]),
            (json!({"part": {"a": 1}}), json!({"part": {"a": 1}, "other": 1}), &[]),
            (json!({"atomic": ["long"]}), json!({"atomic": ["long", "ok"]}), &["atomic[0]"]),
            // The message differs, but the value is the same.
            (json!({"keyed": [a]}), json!({"keyed": [b, a]}), &[]),
            (json!({"keyed": [a, b, c]}), json!({"keyed": [c, b, a]}), &[]),
            (json!({"keyed": [b, c]}), json!({"keyed": [b, b]}), &["keyed[1]"]),
            (json!({"set": ["a", "a"]}), json!({"set": ["b", "b", "long"]}), &["set[2]"]),
        ] {
            assert_eq!(errors(&old, &new), wanted, "{old} to {new}");
        }
    }
}
