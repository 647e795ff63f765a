//! Encodes unset fields as Go does.
//!
//! Stored objects omit unset fields. Go writes some of them as `null`, `0`, `""` or `{}`, and clients in other
//! languages rely on those keys. Go also omits zeros that a stored `status` may contain.

use super::{Field, Resolved, SchemaSet, Shape, StructType, TypeId, Unset};
use crate::edits::Edits;
use crate::{Object, raw};
use bytes::Bytes;
use serde_json::{Map, Value};
use std::sync::LazyLock;

impl SchemaSet {
    /// The JSON of an object as kube-apiserver encodes it. Text that is not compact JSON is returned unchanged.
    ///
    /// The object remembers the differences, so `id` must be its own type.
    #[must_use]
    pub fn encode_json(&self, id: TypeId, object: &Object) -> Bytes {
        let text = object.bytes();
        let edits = object.go_edits.get_or_init(|| self.go_edits(id, &text).unwrap_or_default());
        edits.apply(&text).unwrap_or(text)
    }

    fn go_edits(&self, id: TypeId, text: &[u8]) -> Option<Edits> {
        let mut scanner = Scanner { set: self, text, at: 0, edits: Edits::default() };
        scanner.object(self.get(id)?)?;
        (scanner.at == text.len()).then_some(scanner.edits)
    }

    /// Writes the unset fields that are not `present`, each after a comma.
    fn write_unset(&self, one: &StructType, present: u128, out: &mut Vec<u8>) {
        for (index, field) in one.fields.iter().enumerate() {
            let Some(unset) = field.unset().filter(|_| present & bit(index) == 0) else { continue };
            out.extend_from_slice(b",\"");
            out.extend_from_slice(field.name.as_bytes());
            out.extend_from_slice(b"\":");
            match (self.resolve(&field.node.shape), unset) {
                (Resolved::Struct(_, inner), Value::Object(_)) => {
                    let start = out.len();
                    self.write_unset(inner, 0, out);
                    match out.get_mut(start) {
                        Some(comma) => *comma = b'{',
                        None => out.push(b'{'),
                    }
                    out.push(b'}');
                }
                (_, Value::Null) => out.extend_from_slice(b"null"),
                _ => out.extend_from_slice(unset.to_string().as_bytes()),
            }
        }
    }

    /// If `new` and `old` differ only in whether an unset field is written out, makes `new` match `old`. An object that
    /// a client reads and sends back is then unchanged.
    pub fn align_unset(&self, id: TypeId, new: &mut Value, old: &Value) {
        self.align(&Shape::Struct(id), new, old);
    }

    fn align(&self, shape: &Shape, new: &mut Value, old: &Value) {
        match (self.resolve(shape), new, old) {
            (Resolved::Struct(_, one), Value::Object(new), Value::Object(old)) => {
                new.retain(|name, value| match (one.field(name), old.get(name)) {
                    (Some(field), Some(before)) => {
                        if value != before {
                            self.align(&field.node.shape, value, before);
                        }
                        true
                    }
                    (Some(field), None) => field.wire.unset != Unset::Zero || field.unset() != Some(value),
                    (None, _) => true,
                });
                for field in one.fields.iter().filter(|field| field.wire.unset == Unset::Zero) {
                    if let Some(zero) = old.get(&*field.name).filter(|value| field.unset() == Some(value)) {
                        new.entry(&*field.name).or_insert_with(|| zero.clone());
                    }
                }
            }
            (Resolved::Shape(Shape::List(item)), Value::Array(new), Value::Array(old)) => {
                new.iter_mut().zip(old).for_each(|(new, old)| self.align(&item.shape, new, old));
            }
            _ => {}
        }
    }
}

impl Field {
    /// What Go encodes if the field is not set; `None` if it is left out. The fields of a struct are not filled in.
    #[must_use]
    pub fn unset(&self) -> Option<&'static Value> {
        static STRUCT: LazyLock<Value> = LazyLock::new(|| Map::new().into());
        static TEXT: LazyLock<Value> = LazyLock::new(|| "".into());
        static QUANTITY: LazyLock<Value> = LazyLock::new(|| "0".into());
        static DURATION: LazyLock<Value> = LazyLock::new(|| "0s".into());
        static NUMBER: LazyLock<Value> = LazyLock::new(|| 0.into());
        Some(match (self.wire.unset, &self.node.shape) {
            (_, Shape::Struct(_)) if self.wire.in_place => &STRUCT,
            (Unset::Omitted, _) => return None,
            (Unset::Null, _) => &Value::Null,
            (Unset::Zero, Shape::String) => &TEXT,
            (Unset::Zero, Shape::Quantity) => &QUANTITY,
            (Unset::Zero, Shape::Duration) => &DURATION,
            (Unset::Zero, Shape::Bool) => &Value::Bool(false),
            (Unset::Zero, _) => &NUMBER,
        })
    }

    /// Whether Go leaves the field out if it has this JSON text.
    fn omits(&self, text: &[u8]) -> bool {
        let is_zero = match self.node.shape {
            Shape::String | Shape::Bytes => text == b"\"\"",
            Shape::Bool => text == b"false",
            Shape::Int32 | Shape::Int64 => text == b"0",
            Shape::List(_) => text == b"[]",
            Shape::Map(_) => text == b"{}",
            _ => false,
        };
        // Types without protobuf numbers have no Go type.
        let is_plain = !self.required && !self.wire.optional && self.wire.path != [0; 3];
        is_zero && is_plain && self.wire.unset == Unset::Omitted
    }
}

struct Scanner<'a> {
    set: &'a SchemaSet,
    text: &'a [u8],
    at: usize,
    edits: Edits,
}

/// Every step returns `None` if the text is not compact JSON.
impl Scanner<'_> {
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.text.get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn value(&mut self, shape: &Shape) -> Option<()> {
        match (self.set.resolve(shape), self.text.get(self.at)?) {
            (Resolved::Struct(_, one), b'{') => self.object(one)?,
            (Resolved::Shape(Shape::List(item)), b'[') => {
                self.at += 1;
                while !self.take(b']') {
                    self.value(&item.shape)?;
                    self.take(b',');
                }
            }
            _ => self.at = raw::value_end(self.text, self.at).filter(|end| *end > self.at)?,
        }
        Some(())
    }

    fn object(&mut self, one: &StructType) -> Option<()> {
        self.take(b'{').then_some(())?;
        // One bit for each field that is present. No type has more than 128 fields.
        let (mut present, mut is_empty) = (0_u128, true);
        while !self.take(b'}') {
            let (text, start) = (self.text, self.at);
            self.take(b'"').then_some(())?;
            let colon = raw::string_end(text, self.at)?;
            let index = one.position(text.get(self.at..colon - 1)?);
            let field = index.and_then(|index| one.fields.get(index));
            present |= index.map_or(0, bit);
            self.at = colon + 1;
            self.value(field.map_or(&Shape::Any, |field| &field.node.shape))?;
            let (end, value) = (self.at, text.get(colon + 1..self.at)?);
            self.take(b',');
            if field.is_some_and(|field| field.omits(value)) {
                // One of the commas around the member is removed with it.
                let removed = if is_empty { start..self.at } else { start - 1..end };
                self.edits.push(removed.start, removed.len(), &[])?;
            } else {
                is_empty = false;
            }
        }
        let mut unset = Vec::new();
        self.set.write_unset(one, present, &mut unset);
        if !unset.is_empty() {
            self.edits.push(self.at - 1, 0, unset.get(usize::from(is_empty)..)?)?;
        }
        Some(())
    }
}

fn bit(index: usize) -> u128 {
    u32::try_from(index).ok().and_then(|index| 1_u128.checked_shl(index)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use crate::schema::tests::{id, set};
    use serde_json::{Value, json};

    fn encoded(name: &str, object: &Value) -> Value {
        let object = crate::Object::from_value(object).unwrap();
        let text = set().encode_json(id(name), &object);
        assert_eq!(set().encode_json(id(name), &object), text);
        serde_json::from_slice(&text).unwrap()
    }

    #[test]
    fn any_combination_of_members_can_be_omitted() {
        let names = ["hostIPC", "hostNetwork", "hostPID"];
        for set_bits in 0..8 {
            let members = (0..).zip(names).map(|(bit, name)| (name, set_bits >> bit & 1 == 1));
            let mut expected: Value = members.clone().filter(|(_, is_set)| *is_set).collect();
            expected["containers"] = Value::Null;
            assert_eq!(encoded("api.core.v1.PodSpec", &members.collect()), expected);
        }
    }

    #[test]
    fn unset_fields_are_encoded_as_go_does() {
        let event = json!({"metadata": {"name": "e"}, "count": 0,
            "involvedObject": {"kind": "Pod"}, "lastTimestamp": "2026-01-01T00:00:00Z"});
        assert_eq!(
            encoded("api.core.v1.Event", &event),
            json!({"metadata": {"name": "e"}, "involvedObject": {"kind": "Pod"}, "source": {}, "eventTime": null,
                "firstTimestamp": null, "lastTimestamp": "2026-01-01T00:00:00Z", "reportingComponent": "",
                "reportingInstance": ""})
        );
        assert_eq!(
            encoded("api.core.v1.Service", &json!({"spec": {"ports": []}})),
            json!({"metadata": {}, "spec": {}, "status": {"loadBalancer": {}}})
        );
        let status = json!({"conditions": [{"type": "a\"}", "status": "True"}], "replicas": 0, "readyReplicas": 0,
            "collisionCount": 0});
        assert_eq!(
            encoded("api.apps.v1.StatefulSetStatus", &status),
            json!({"conditions": [{"type": "a\"}", "status": "True", "lastTransitionTime": null}], "replicas": 0,
                "availableReplicas": 0, "collisionCount": 0})
        );
    }

    #[test]
    fn malformed_json_is_not_encoded() {
        for text in ["", "{", "{\"spec\":{\"ports\":[", "{\"spec\":{\"ports\":[}}", "{ }", "{}x", "[]"] {
            assert!(set().go_edits(id("api.core.v1.Service"), text.as_bytes()).is_none(), "{text}");
        }
        assert!(set().iter().all(|(_, one)| one.fields.len() <= 128));
    }

    #[test]
    fn an_object_read_and_sent_back_is_unchanged() {
        let env = |source: Value| json!({"name": "c", "env": [{"name": "A", "valueFrom": {"resourceFieldRef": source}}]});
        let absent = env(json!({"resource": "limits.cpu"}));
        let zero = env(json!({"resource": "limits.cpu", "divisor": "0"}));
        let set_to_one = env(json!({"resource": "limits.cpu", "divisor": "1"}));
        for (new, old, expected) in [
            (&zero, &absent, &absent),
            (&absent, &zero, &zero),
            (&set_to_one, &absent, &set_to_one),
            (&absent, &set_to_one, &absent),
        ] {
            let mut new = new.clone();
            set().align_unset(id("api.core.v1.Container"), &mut new, old);
            assert_eq!(new, *expected);
        }
    }
}
