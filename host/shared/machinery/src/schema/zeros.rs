//! Normalizes values that Go cannot distinguish: `hostNetwork: false` equals an absent `hostNetwork`, and an absent
//! `resources` equals `resources: {}`.
//!
//! Go clients send objects back in their own encoding. Without normalization, that would count as a change to an
//! immutable field, or to a pod template, which starts a rollout.

use super::{Resolved, SchemaSet, Shape, StructType, TypeId};
use serde_json::{Map, Value};

impl SchemaSet {
    /// Normalizes zero values as Go would, except in `metadata` and `status`, where nothing depends on it.
    pub fn settle_zeros(&self, id: TypeId, object: &mut Value) {
        if let (Some(one), Value::Object(fields)) = (self.get(id), object) {
            self.settle_struct(one, fields, &["metadata", "status"]);
        }
    }

    fn settle_struct(&self, one: &StructType, fields: &mut Map<String, Value>, but: &[&str]) {
        for field in one.fields.iter().filter(|field| field.wire.in_place && !but.contains(&&*field.name)) {
            if !fields.contains_key(&*field.name)
                && matches!(self.resolve(&field.node.shape), Resolved::Struct(..))
            {
                fields.insert(field.name.to_string(), Map::new().into());
            }
        }
        fields.retain(|name, value| {
            let Some(field) = one.field(name).filter(|_| !but.contains(&name.as_str())) else { return true };
            let is_zero = match &field.node.shape {
                Shape::String | Shape::Bytes => *value == "",
                Shape::Bool => *value == false,
                Shape::Int32 | Shape::Int64 => *value == 0,
                other => {
                    self.settle(other, value);
                    false
                }
            };
            // Types without protobuf numbers have no Go type.
            !is_zero || field.required || field.wire.optional || field.wire.path == [0; 3]
        });
    }

    fn settle(&self, shape: &Shape, value: &mut Value) {
        match (self.resolve(shape), value) {
            (Resolved::Struct(_, one), Value::Object(fields)) => self.settle_struct(one, fields, &[]),
            (Resolved::Shape(Shape::List(item)), Value::Array(items)) => {
                items.iter_mut().for_each(|one| self.settle(&item.shape, one))
            }
            (Resolved::Shape(Shape::Map(item)), Value::Object(items)) => {
                items.values_mut().for_each(|one| self.settle(&item.shape, one))
            }
            _ => {}
        }
    }
}
