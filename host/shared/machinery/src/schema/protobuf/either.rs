//! Union types of `apiextensions.k8s.io`. In JSON they are one of several alternatives; in protobuf they have a field
//! for each.

use super::{Fields, ProtobufError, Reader, Wire, malformed, utf8};
use crate::schema::{SchemaSet, Shape};
use serde_json::{Map, Value};

/// The alternative that all of these types share.
pub(super) const SCHEMA: &str = "apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";

/// The field number of each alternative, or 0 if the type lacks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Either {
    pub(super) allows: u32,
    pub(super) schema: u32,
    pub(super) list: u32,
    /// Whether the list's items are strings rather than schemas.
    pub(super) is_text: bool,
}

impl Either {
    /// `None` for all other types.
    pub(super) fn of(set: &SchemaSet, shape: &Shape) -> Option<Self> {
        let Shape::Struct(id) = shape else { return None };
        let alias = set.get(*id).filter(|one| one.alias.is_some())?;
        let (allows, schema, list, is_text) = match alias.short_name() {
            "JSONSchemaPropsOrArray" => (0, 1, 2, false),
            "JSONSchemaPropsOrBool" => (1, 2, 0, false),
            "JSONSchemaPropsOrStringArray" => (0, 1, 2, true),
            "CustomResourceSubresourceStatus" => (0, 0, 0, false),
            _ => return None,
        };
        Some(Self { allows, schema, list, is_text })
    }
}

impl Reader<'_> {
    pub(super) fn either(
        &self,
        either: Either,
        raw: &[u8],
        name: &str,
        depth: usize,
    ) -> Result<Value, ProtobufError> {
        let one = self.set.by_name(SCHEMA).and_then(|id| self.set.get(id));
        let one = one.ok_or_else(|| malformed(name))?;
        let schema = |raw: &[u8]| {
            let mut object = Map::new();
            self.message(one, &[], raw, &mut object, depth + 1)?;
            Ok::<_, ProtobufError>(Value::Object(object))
        };
        let (mut found, mut list, mut allows) = (None, Vec::new(), false);
        for part in Fields(raw) {
            match part.ok_or_else(|| malformed(name))? {
                (number, Wire::Varint(value)) if number == either.allows => allows = value != 0,
                (number, Wire::Bytes(inner)) if number == either.schema => found = Some(schema(inner)?),
                (number, Wire::Bytes(inner)) if number == either.list => {
                    list.push(if either.is_text { utf8(inner, name)?.into() } else { schema(inner)? });
                }
                _ => {}
            }
        }
        Ok(match found {
            Some(schema) => schema,
            None if either.allows != 0 => allows.into(),
            None if either.list != 0 => list.into(),
            None => Value::Object(Map::new()),
        })
    }
}
