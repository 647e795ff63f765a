//! Converts documents to JSON: merges, keys and scalar resolution.

use crate::Error;
use crate::number;
use crate::scalar::{MERGE, Scalar, resolve};
use crate::tree::{Document, Form, Kind, Node};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use indexmap::IndexMap;
use indexmap::map::Entry;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::fmt;

/// Maximum number of duplicate keys reported for one document.
const MAX_DUPLICATES: usize = 100;

/// A key that occurs twice in one map. The last occurrence wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// One-based.
    pub line: u64,
    /// The key.
    pub key: String,
}

/// Uses go-yaml's message.
impl fmt::Display for Duplicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: key {:?} already set in map", self.line, self.key)
    }
}

/// The value of a key.
#[derive(Clone, Copy)]
pub(crate) struct Member {
    pub(crate) key: usize,
    pub(crate) at: usize,
    /// Whether the key came from a `<<` merge.
    is_merged: bool,
}

pub(crate) type Members<'a> = IndexMap<Cow<'a, str>, Member>;

impl Document {
    /// Returns the document as JSON, together with its duplicate keys.
    ///
    /// # Errors
    /// Returns [`Error`] for values that JSON cannot represent: infinite numbers, and keys that are lists, maps or
    /// null.
    pub fn to_value(&self) -> Result<(Value, Vec<Duplicate>), Error> {
        let mut duplicates = Vec::new();
        let value = self.value(0, &mut duplicates)?;
        duplicates.sort_by_key(|duplicate| duplicate.line);
        Ok((value, duplicates))
    }

    /// Returns the one-based line on which the document starts.
    #[must_use]
    pub fn line(&self) -> u64 {
        self.line_of(0)
    }

    pub(crate) fn line_of(&self, at: usize) -> u64 {
        self.nodes.get(at).map_or(0, |node| u64::from(node.line))
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(&*self.nodes, [Node { kind: Kind::Scalar(text, Form::Plain), .. }] if resolve(text) == Scalar::Null)
    }

    /// Returns the index and kind of a node, following aliases.
    pub(crate) fn kind(&self, mut at: usize) -> Option<(usize, &Kind)> {
        loop {
            match self.nodes.get(at).map(|node| &node.kind) {
                Some(Kind::Alias(other)) => at = *other as usize,
                kind => return kind.map(|kind| (at, kind)),
            }
        }
    }

    /// The nodes directly inside a list or map.
    pub(crate) fn inside(&self, at: usize) -> impl Iterator<Item = usize> {
        let mut next = at + 1;
        let end = match self.nodes.get(at).map(|node| &node.kind) {
            Some(Kind::List(end) | Kind::Map(end)) => *end as usize,
            _ => 0,
        };
        std::iter::from_fn(move || {
            let here = (next < end).then_some(next)?;
            next = match self.nodes.get(here).map(|node| &node.kind) {
                Some(Kind::List(end) | Kind::Map(end)) => *end as usize,
                _ => here + 1,
            };
            Some(here)
        })
    }

    fn value(&self, at: usize, duplicates: &mut Vec<Duplicate>) -> Result<Value, Error> {
        match self.kind(at) {
            None => Ok(Value::Null),
            Some((place, Kind::Scalar(text, form))) => {
                let scalar = self.scalar(place, text, *form)?;
                self.json(place, text, *form, scalar)
            }
            Some((place, Kind::List(_))) => {
                self.inside(place).map(|item| self.value(item, duplicates)).collect()
            }
            Some((place, _)) => {
                let mut members = Members::default();
                self.members(place, false, &mut members, duplicates)?;
                let mut object = Map::new();
                for (key, member) in members {
                    object.insert(key.into_owned(), self.value(member.at, duplicates)?);
                }
                Ok(Value::Object(object))
            }
        }
    }

    /// Collects the keys of a map. As in go-yaml, a merged map overrides the keys that precede it.
    pub(crate) fn members<'a>(
        &'a self,
        map: usize,
        is_merged: bool,
        members: &mut Members<'a>,
        duplicates: &mut Vec<Duplicate>,
    ) -> Result<(), Error> {
        let mut inside = self.inside(map);
        while let (Some(key), Some(value)) = (inside.next(), inside.next()) {
            if self.merges(key) {
                self.merge(value, members, duplicates)?;
                continue;
            }
            let name = self.key(key)?;
            let member = Member { key, at: value, is_merged };
            match members.entry(name) {
                Entry::Vacant(entry) => {
                    entry.insert(member);
                }
                Entry::Occupied(mut entry) => {
                    let before = entry.insert(member);
                    // Overriding a merged key is the purpose of merging, so it is not a duplicate.
                    if !is_merged && !before.is_merged && duplicates.len() < MAX_DUPLICATES {
                        duplicates
                            .push(Duplicate { line: self.line_of(value), key: entry.key().to_string() });
                    }
                }
            }
        }
        Ok(())
    }

    fn merges(&self, key: usize) -> bool {
        matches!(self.nodes.get(key), Some(Node { kind: Kind::Scalar(text, Form::Plain), .. }) if &**text == MERGE)
    }

    fn merge<'a>(
        &'a self,
        value: usize,
        members: &mut Members<'a>,
        duplicates: &mut Vec<Duplicate>,
    ) -> Result<(), Error> {
        let error =
            || Error::new(self.line_of(value), "map merge requires map or sequence of maps as the value");
        match self.kind(value) {
            Some((map, Kind::Map(_))) => self.members(map, true, members, duplicates),
            // An alias of a list merges nothing.
            Some((list, Kind::List(_))) if list == value => {
                let maps: Vec<usize> = self.inside(list).collect();
                // Earlier maps take precedence.
                for map in maps.into_iter().rev() {
                    match self.kind(map) {
                        Some((map, Kind::Map(_))) => self.members(map, true, members, duplicates)?,
                        _ => return Err(error()),
                    }
                }
                Ok(())
            }
            _ => Err(error()),
        }
    }

    /// A key as text.
    fn key(&self, at: usize) -> Result<Cow<'_, str>, Error> {
        let error = |what: &str| Error::new(self.line_of(at), format!("invalid map key: {what}"));
        let Some((place, Kind::Scalar(text, form))) = self.kind(at) else {
            return Err(error("a list or map cannot be a key"));
        };
        Ok(match self.scalar(place, text, *form)? {
            Scalar::Text if *form == Form::Binary => Cow::Owned(self.binary(place, text)?),
            Scalar::Text => Cow::Borrowed(text),
            Scalar::Null => return Err(error("null cannot be a key")),
            Scalar::Bool(value) => Cow::Borrowed(if value { "true" } else { "false" }),
            Scalar::Int(value) => Cow::Owned(value.to_string()),
            Scalar::Uint(value) => Cow::Owned(value.to_string()),
            Scalar::Float(value) if value.is_nan() => Cow::Borrowed(".nan"),
            Scalar::Float(f64::INFINITY) => Cow::Borrowed(".inf"),
            Scalar::Float(f64::NEG_INFINITY) => Cow::Borrowed("-.inf"),
            #[expect(
                clippy::cast_possible_truncation,
                reason = "go-yaml writes such keys with this precision"
            )]
            Scalar::Float(value) => Cow::Owned(number::general(&format!("{:e}", value as f32))),
        })
    }

    /// Resolves a scalar, taking its tag into account.
    pub(crate) fn scalar(&self, at: usize, text: &str, form: Form) -> Result<Scalar, Error> {
        let resolved = match form {
            Form::Text | Form::Binary => return Ok(Scalar::Text),
            _ => resolve(text),
        };
        match (form, resolved) {
            (Form::Plain, _)
            | (Form::Null, Scalar::Null)
            | (Form::Bool, Scalar::Bool(_))
            | (Form::Int, Scalar::Int(_) | Scalar::Uint(_))
            | (Form::Float, Scalar::Int(_) | Scalar::Uint(_) | Scalar::Float(_)) => Ok(resolved),
            _ => {
                let wanted = format!("{form:?}").to_lowercase();
                Err(Error::new(self.line_of(at), format!("cannot decode `{text}` as a !!{wanted}")))
            }
        }
    }

    pub(crate) fn json(&self, at: usize, text: &str, form: Form, scalar: Scalar) -> Result<Value, Error> {
        Ok(match scalar {
            Scalar::Null => Value::Null,
            Scalar::Bool(value) => value.into(),
            Scalar::Int(value) => value.into(),
            Scalar::Uint(value) => value.into(),
            Scalar::Float(value) => number::json(value)
                .ok_or_else(|| Error::new(self.line_of(at), format!("unsupported value: {text}")))?,
            Scalar::Text if form == Form::Binary => self.binary(at, text)?.into(),
            Scalar::Text => text.into(),
        })
    }

    fn binary(&self, at: usize, text: &str) -> Result<String, Error> {
        let text: Vec<u8> = text.bytes().filter(|b| !matches!(b, b'\n' | b'\r')).collect();
        let bytes = STANDARD
            .decode(text)
            .map_err(|_| Error::new(self.line_of(at), "!!binary value contains invalid base64 data"))?;
        // JSON strings must be valid UTF-8.
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}
