//! Splits JSON of any layout into the texts of its values, and validates it in the same pass.
//!
//! serde_json does this only with the feature `raw_value`, which must stay off: see [`RESERVED_KEY`](super::RESERVED_KEY).

use serde::Deserialize;
use serde::de::{Error as _, IgnoredAny};
use serde_json::{Deserializer, Error, Result};
use std::borrow::Cow;

/// A position in a JSON document. Each method consumes one value, and fails if it is malformed or of another type.
#[derive(Debug)]
pub struct Reader<'t> {
    rest: &'t [u8],
}

/// A key, which is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Key<'t>(#[serde(borrow)] Cow<'t, str>);

impl<'t> Reader<'t> {
    /// Reads a whole document, which is an object, like [`Self::object`].
    pub fn document(text: &'t [u8], member: impl FnMut(&str, &mut Self) -> Result<()>) -> Result<()> {
        let mut reader = Self { rest: text };
        reader.object(member)?;
        if reader.rest.trim_ascii().is_empty() { Ok(()) } else { Err(Error::custom("trailing characters")) }
    }

    /// Calls `member` with each key. A value that it does not consume is skipped.
    pub fn object(&mut self, mut member: impl FnMut(&str, &mut Self) -> Result<()>) -> Result<()> {
        self.sequence("{", "}", &mut |reader| {
            let Key(key) = reader.parse()?;
            reader.require(":")?;

            let before = reader.rest.len();
            member(&key, reader)?;
            if reader.rest.len() == before {
                reader.parse::<IgnoredAny>()?;
            }
            Ok(())
        })
    }

    /// Collects the results of `item`, which must consume one value. `null` is an empty array, as in Go.
    pub fn array<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        if !self.accept("null") {
            self.sequence("[", "]", &mut |reader| item(reader).map(|item| items.push(item)))?;
        }
        Ok(items)
    }

    /// Parses the next value.
    pub fn parse<T: Deserialize<'t>>(&mut self) -> Result<T> {
        let mut values = Deserializer::from_slice(self.rest).into_iter();
        let value = values.next().ok_or_else(|| Error::custom("EOF while parsing a value"))??;
        self.rest = &self.rest[values.byte_offset()..];
        Ok(value)
    }

    /// Returns the text of the next value, however deeply it is nested.
    pub fn text(&mut self) -> Result<&'t str> {
        let start = self.rest.trim_ascii_start();
        self.parse::<IgnoredAny>()?;
        str::from_utf8(&start[..start.len() - self.rest.len()]).map_err(Error::custom)
    }

    fn sequence(
        &mut self,
        open: &str,
        close: &str,
        each: &mut dyn FnMut(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.require(open)?;
        if self.accept(close) {
            return Ok(());
        }

        loop {
            each(self)?;
            if !self.accept(",") {
                return self.require(close);
            }
        }
    }

    fn accept(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.trim_ascii_start().strip_prefix(token.as_bytes()) else { return false };
        self.rest = rest;
        true
    }

    fn require(&mut self, token: &str) -> Result<()> {
        if self.accept(token) { Ok(()) } else { Err(Error::custom(format_args!("expected `{token}`"))) }
    }
}

/// Returns the texts of the items of the array `name` in a JSON object.
///
/// # Errors
/// If the JSON is invalid, or the array is missing or has more than `limit` items.
pub fn split_array<'t>(text: &'t [u8], name: &'static str, limit: usize) -> Result<Vec<&'t str>> {
    let mut count = 0;
    let mut item = |reader: &mut Reader<'t>| {
        count += 1;
        if count > limit {
            return Err(Error::custom(format_args!("a list of more than {limit}")));
        }
        reader.text()
    };

    let mut items = None;
    Reader::document(text, |key, reader| {
        if key == name {
            items = Some(reader.array(&mut item)?);
        }
        Ok(())
    })?;
    items.ok_or_else(|| Error::missing_field(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    #[test]
    fn items_keep_their_text() {
        let text = br#" { "x": {"a": 1}, "\u0061" : [ 1,{"b": "]"} , null,"\""], "z": 2} "#;
        assert_eq!(split_array(text, "a", 4).unwrap(), ["1", r#"{"b": "]"}"#, "null", r#""\"""#]);
        assert_eq!(split_array(text, "a", 3).unwrap_err().to_string(), "a list of more than 3");
        assert_eq!(split_array(text, "b", 4).unwrap_err().to_string(), "missing field `b`");
        assert!(split_array(text, "x", 4).is_err());
    }

    proptest! {
        #[test]
        fn it_accepts_the_same_documents_as_serde_json(text in r#"\{"a":\[(1|,|,| |\]|\[|\}|"b"|:|null){0,5}\]\}"#) {
            let split = split_array(text.as_bytes(), "a", 9).ok();
            let items = split.map(|items| items.iter().map(|item| item.parse::<Value>().unwrap()).collect());
            prop_assert_eq!(items, text.parse::<Value>().ok().map(|value| value["a"].clone()));
        }
    }
}
