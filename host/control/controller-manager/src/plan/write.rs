//! The writes of a plan: those that all plugins can request, and `op: apply`, which only controllers have.

use super::{Op, Write};
use crate::header::Metadata;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::fmt;

/// One write of a plan.
#[derive(Clone, Debug)]
pub struct PlannedWrite {
    /// For `op: apply`, a patch.
    pub write: Write,
    /// Whether the patch is a server-side apply.
    pub is_apply: bool,
}

impl PlannedWrite {
    pub(crate) fn deletes(&self) -> bool {
        matches!(self.op, Op::Delete | Op::DeleteCollection) || self.subresource == "eviction"
    }

    /// The RBAC verbs that the write needs.
    pub fn verbs(&self) -> impl Iterator<Item = &'static str> + use<> {
        let may_create = self.is_apply && self.subresource.is_empty();
        may_create.then_some("create").into_iter().chain([self.op.verb()])
    }
}

impl std::ops::Deref for PlannedWrite {
    type Target = Write;

    fn deref(&self) -> &Write {
        &self.write
    }
}

impl<'de> Deserialize<'de> for PlannedWrite {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(WriteVisitor)
    }
}

struct WriteVisitor;

impl<'de> Visitor<'de> for WriteVisitor {
    type Value = PlannedWrite;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a write")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PlannedWrite, A::Error> {
        let mut fields = Fields { map, is_at_op: false, is_apply: false };
        let mut write = Write::deserialize(MapAccessDeserializer::new(&mut fields))?;

        if fields.is_apply {
            let metadata = Metadata::of(&write.body);
            for (field, given) in
                [(&mut write.namespace, metadata.namespace), (&mut write.name, metadata.name)]
            {
                if field.is_empty() {
                    field.push_str(given.text());
                }
            }
        }
        Ok(PlannedWrite { write, is_apply: fields.is_apply })
    }
}

/// The fields of a write, with `op: patch` in place of `op: apply`.
struct Fields<A> {
    map: A,
    is_at_op: bool,
    is_apply: bool,
}

#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Fields<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        let Some(Text(key)) = self.map.next_key()? else { return Ok(None) };
        self.is_at_op = key == "op";
        seed.deserialize(key.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        if !self.is_at_op {
            return self.map.next_value_seed(seed);
        }
        let Text(op) = self.map.next_value()?;
        self.is_apply = op == "apply";
        seed.deserialize(if self.is_apply { "patch" } else { &*op }.into_deserializer())
    }
}
