//! Computes the JSON Patch of a mutation.

use orlop_sdk::admission::Patch;
use serde_json::Value;

pub(super) fn diff(from: &Value, to: &Value) -> Patch {
    let mut patch = Patch::new();
    extend(&mut patch, &[], from, to);
    patch
}

fn extend(patch: &mut Patch, path: &[&str], from: &Value, to: &Value) {
    match (from, to) {
        _ if from == to => {}
        (Value::Object(old), Value::Object(new)) => {
            for key in old.keys().filter(|key| !new.contains_key(*key)) {
                patch.remove(&[path, &[key]].concat());
            }
            for (key, value) in new {
                extend(patch, &[path, &[key]].concat(), &from[key], value);
            }
        }
        // Other lists are replaced, because `add` would insert an item.
        (Value::Array(old), Value::Array(new))
            if old.len() == new.len() && old.iter().chain(new).all(Value::is_object) =>
        {
            for (position, (old, new)) in old.iter().zip(new).enumerate() {
                extend(patch, &[path, &[&position.to_string()]].concat(), old, new);
            }
        }
        _ => patch.add(path, to.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::apimachinery::patch::json_patch;
    use serde_json::json;

    #[test]
    fn the_patch_turns_any_document_into_any_other() {
        let documents = [
            json!({}),
            json!({ "a/~": 1, "list": [1, 2] }),
            json!({ "a/~": { "b": true }, "list": [2, 2] }),
            json!({ "list": [{ "a": 1 }, { "b": [] }] }),
            json!({ "list": [{ "a": 2 }, {}] }),
        ];
        for from in &documents {
            for to in &documents {
                let mut patched = from.clone();
                json_patch(&mut patched, &json!(diff(from, to))).unwrap();
                assert_eq!(&patched, to);
            }
        }
    }
}
