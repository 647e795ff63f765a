//! What the status subresource makes the API server drop: `status` in a write of an object, and `spec` or metadata in one
//! of its status.

use super::{Verb, Write};
use serde_json::{Value, json};

/// The metadata that a client can change.
const METADATA: [&str; 4] =
    ["metadata.labels", "metadata.annotations", "metadata.finalizers", "metadata.ownerReferences"];

/// A field in the body of a write that may not change it.
#[derive(Clone, Copy, Debug)]
pub struct Droppable<'w> {
    field: &'static str,
    value: &'w Value,
    /// Whether the body is a whole object, to which a typed program adds zero values.
    is_whole_object: bool,
    /// Whether the items of lists are added to the stored ones.
    merges_lists: bool,
}

impl Write {
    /// Returns the fields that the API server may drop, unless they are empty.
    #[must_use]
    pub fn droppable(&self) -> Vec<Droppable<'_>> {
        let is_patch = matches!(self.verb, Verb::Apply | Verb::MergePatch | Verb::StrategicMergePatch);
        let field = |field| Droppable::new(&self.body, field, self.is_whole_object());

        match self.subresource.as_str() {
            "" if is_patch || self.verb == Verb::Create => Vec::from_iter(field("status")),
            "status" if is_patch => {
                let merges_lists = self.verb != Verb::MergePatch;
                let metadata =
                    METADATA.into_iter().filter_map(field).map(|sent| Droppable { merges_lists, ..sent });
                field("spec").into_iter().chain(metadata).collect()
            }
            _ => Vec::new(),
        }
    }

    fn is_whole_object(&self) -> bool {
        matches!(self.verb, Verb::Create | Verb::Apply) || self.body["kind"].is_string()
    }
}

impl<'w> Droppable<'w> {
    fn new(body: &'w Value, field: &'static str, is_whole_object: bool) -> Option<Self> {
        let value = field.split('.').try_fold(body, |parent, name| parent.get(name))?;
        let sent = Self { field, value, is_whole_object, merges_lists: false };
        let is_empty = if is_whole_object { sent.is_in(&Value::Null) } else { *value == json!({}) };
        (!is_empty).then_some(sent)
    }

    /// Returns the status of a whole object, unless it is empty.
    #[must_use]
    pub fn status_of(object: &'w Value) -> Option<Self> {
        Self::new(object, "status", true)
    }

    /// The dotted path of the field.
    #[must_use]
    pub const fn field(self) -> &'static str {
        self.field
    }

    /// Whether the value may just have come along with a copy of another object.
    #[must_use]
    pub fn may_be_from_another_object(self) -> bool {
        self.is_whole_object && self.field == "status"
    }

    /// The message with which the host rejects the write if the field would be lost.
    #[must_use]
    pub fn message(self) -> String {
        match self.field {
            "status" => "the API server would drop the `status` of this write; set `ctx.status` for the handler's own \
                object, or patch it with `subresource=\"status\"`"
                .to_owned(),
            field => format!(
                "the API server would drop the `{field}` of this write to the `status` subresource; patch it \
                 without `subresource`, or leave it out"
            ),
        }
    }

    /// Whether the stored value of the field has everything in this one.
    #[must_use]
    pub fn is_in(self, stored: &Value) -> bool {
        self.is_part(self.value, stored)
    }

    fn is_part(self, sent: &Value, stored: &Value) -> bool {
        match (sent, stored) {
            (Value::Object(fields), _) => fields.iter().all(|(name, it)| self.is_part(it, &stored[name])),
            (Value::Array(sent), Value::Array(stored)) if self.merges_lists => {
                sent.iter().all(|item| stored.iter().any(|it| self.is_part(item, it)))
            }
            (Value::Array(sent), Value::Array(stored)) => {
                sent.len() == stored.len() && sent.iter().zip(stored).all(|(a, b)| self.is_part(a, b))
            }
            (Value::Array(sent), Value::Null) => sent.is_empty(),
            // JavaScript does not distinguish 1.0 from 1.
            (Value::Number(sent), Value::Number(stored)) => sent.as_f64() == stored.as_f64(),
            (Value::Null, _) => stored.is_null() || self.is_whole_object,
            (_, Value::Null) => self.is_whole_object && (*sent == 0 || *sent == false || *sent == ""),
            _ => sent == stored,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(verb: Verb, body: Value) -> bool {
        let write = json!({
            "verb": verb, "apiVersion": "v1", "resource": "pods", "namespace": "", "name": "a", "subresource": "",
            "uid": "", "body": body,
        });
        let write: Write = serde_json::from_value(write).unwrap();
        let stored = json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] });
        write.droppable().iter().any(|sent| !sent.is_in(&stored))
    }

    #[test]
    fn only_a_merge_patch_of_the_status_replaces_the_finalizers() {
        for (verb, is_stored) in
            [(Verb::MergePatch, false), (Verb::StrategicMergePatch, true), (Verb::Apply, true)]
        {
            let write = json!({
                "verb": verb, "apiVersion": "v1", "resource": "pods", "namespace": "", "name": "a",
                "subresource": "status", "uid": "", "body": { "metadata": { "finalizers": ["b"] } },
            });
            let write: Write = serde_json::from_value(write).unwrap();
            let sent = write.droppable()[0];
            assert_eq!(sent.is_in(&json!(["a", "b"])), is_stored, "{verb:?}");
            assert!(!sent.is_in(&json!(["a"])), "{verb:?}");
        }
    }

    #[test]
    fn a_patch_changes_the_status_with_any_other_value() {
        for status in
            [json!({ "phase": "Failed" }), json!({ "phase": null }), json!({ "ready": false }), json!(null)]
        {
            assert!(changes(Verb::MergePatch, json!({ "status": status })), "{status}");
        }
        for status in [json!({}), json!({ "phase": "Running" }), json!({ "absent": null })] {
            assert!(!changes(Verb::MergePatch, json!({ "status": status })), "{status}");
        }
    }

    #[test]
    fn the_zero_values_of_a_typed_object_are_no_change() {
        let condition = json!({ "type": "Ready", "status": "True", "lastProbeTime": null });
        let typed =
            json!({ "phase": "Running", "conditions": [condition], "restarts": 0, "loadBalancer": {} });
        assert!(!changes(Verb::Apply, json!({ "status": typed })));
        assert!(!changes(Verb::MergePatch, json!({ "kind": "Pod", "status": typed })));
        assert!(changes(Verb::Apply, json!({ "status": { "restarts": 1 } })));
    }
}
