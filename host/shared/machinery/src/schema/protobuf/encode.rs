//! Encodes an object's canonical JSON as Kubernetes protobuf, using the field numbers in the schema.
//!
//! The JSON is read in one pass without building a tree, so a list of thousands of pods is encoded as fast as it can be
//! read. Fields that the JSON omits are omitted here too, because Go reads both as zero.

use super::MAGIC;
use super::either::{Either, SCHEMA};
use crate::gvk::Gvk;
use crate::schema::{Field, Resolved, SchemaSet, Shape, StructType, TypeId};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use std::borrow::Cow;

/// The input is not canonical JSON of the type. This is a bug in the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the JSON cannot be written as protobuf at byte {at}")]
pub struct EncodeError {
    /// The offset at which encoding stopped.
    pub at: usize,
}

/// Wire types.
const VARINT: u32 = 0;
const FIXED64: u32 = 1;
const BYTES: u32 = 2;

impl SchemaSet {
    /// Whether objects of a type have a protobuf form.
    #[must_use]
    pub fn has_protobuf(&self, id: TypeId) -> bool {
        self.get(id).is_some_and(|one| one.fields.iter().any(|field| field.wire.path != [0; 3]))
    }

    /// Appends an object's message (without envelope) to `out`.
    ///
    /// # Errors
    /// [`EncodeError`]
    pub fn encode_protobuf(&self, id: TypeId, json: &[u8], out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let mut writer = Writer { set: self, text: json, at: 0, out: std::mem::take(out) };
        let done = self.get(id).and_then(|one| writer.message(one)).filter(|()| writer.at == json.len());
        *out = writer.out;
        done.ok_or(EncodeError { at: writer.at })
    }
}

/// Returns the bytes that precede and follow an object's message of the given length in a body.
#[must_use]
pub fn around(gvk: &Gvk, length: usize) -> (Vec<u8>, &'static [u8]) {
    let (version, kind) = (gvk.api_version(), &*gvk.kind);
    let mut meta = Vec::with_capacity(version.len() + kind.len() + 8);
    put_bytes(&mut meta, 1, version.as_bytes());
    put_bytes(&mut meta, 2, kind.as_bytes());
    let mut head = MAGIC.to_vec();
    put_bytes(&mut head, 1, &meta);
    put_tag(&mut head, 2, BYTES);
    put_varint(&mut head, length as u64);
    // Go encodes plain strings even if they are empty.
    (head, &[3 << 3 | 2, 0, 4 << 3 | 2, 0])
}

/// Appends a field that holds bytes.
pub fn put_bytes(out: &mut Vec<u8>, number: u32, content: &[u8]) {
    put_tag(out, number, BYTES);
    put_varint(out, content.len() as u64);
    out.extend_from_slice(content);
}

fn put_tag(out: &mut Vec<u8>, number: u32, wire: u32) {
    put_varint(out, u64::from(number << 3 | wire));
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

struct Writer<'a> {
    set: &'a SchemaSet,
    text: &'a [u8],
    at: usize,
    out: Vec<u8>,
}

/// Every method returns `None` if the input does not have the expected form.
impl<'a> Writer<'a> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is = self.peek() == Some(byte);
        self.at += usize::from(is);
        is
    }

    fn expect(&mut self, byte: u8) -> Option<()> {
        self.take(byte).then_some(())
    }

    /// Reads a string and returns its raw content and whether it has escapes.
    fn quoted(&mut self) -> Option<(&'a [u8], bool)> {
        self.expect(b'"')?;
        let start = self.at;
        let mut escaped = false;
        loop {
            let rest = self.text.get(self.at..)?;
            let found = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
            self.at += found;
            if self.take(b'"') {
                return Some((self.text.get(start..self.at - 1)?, escaped));
            }
            escaped = true;
            self.at += 2;
        }
    }

    fn string(&mut self) -> Option<Cow<'a, [u8]>> {
        let start = self.at;
        match self.quoted()? {
            (plain, false) => Some(Cow::Borrowed(plain)),
            _ => {
                let text: String = serde_json::from_slice(self.text.get(start..self.at)?).ok()?;
                Some(Cow::Owned(text.into_bytes()))
            }
        }
    }

    /// Reads the raw text of the next value.
    fn value(&mut self) -> Option<&'a [u8]> {
        let start = self.at;
        let mut depth = 0_usize;
        loop {
            match self.peek()? {
                b'"' => {
                    self.quoted()?;
                }
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                    continue;
                }
                b'}' | b']' => {
                    depth = depth.checked_sub(1)?;
                    self.at += 1;
                }
                b',' | b':' => {
                    self.at += 1;
                    continue;
                }
                _ => {
                    let rest = self.text.get(self.at..)?;
                    let end = rest.iter().position(|byte| matches!(byte, b',' | b'}' | b']'));
                    self.at += end.unwrap_or(rest.len());
                }
            }
            if depth == 0 {
                return self.text.get(start..self.at);
            }
        }
    }

    fn is_null(&mut self) -> bool {
        let is = self.text.get(self.at..).is_some_and(|rest| rest.starts_with(b"null"));
        self.at += if is { 4 } else { 0 };
        is
    }

    /// Writes a length-delimited field whose length is known only after `inner` has written it.
    fn nested(&mut self, number: u32, inner: impl FnOnce(&mut Self) -> Option<()>) -> Option<()> {
        put_tag(&mut self.out, number, BYTES);
        let start = self.out.len();
        // Reserve one byte for the length, because most messages are short.
        self.out.push(0);
        inner(self)?;
        let mut length = Vec::new();
        put_varint(&mut length, (self.out.len() - start - 1) as u64);
        match length.as_slice() {
            [one] => *self.out.get_mut(start)? = *one,
            _ => drop(self.out.splice(start..=start, length)),
        }
        Some(())
    }

    /// Calls `one` for each item of a list or member of an object.
    fn each(&mut self, open: u8, close: u8, mut one: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.expect(open)?;
        if self.take(close) {
            return Some(());
        }
        loop {
            one(self)?;
            if !self.take(b',') {
                return self.expect(close);
            }
        }
    }

    fn message(&mut self, one: &'a StructType) -> Option<()> {
        let mut next = 0;
        // Embedded structs are separate messages, although JSON inlines their fields.
        let mut embedded: Vec<([u8; 2], Vec<u8>)> = Vec::new();
        self.each(b'{', b'}', |writer| {
            let key = writer.string()?;
            writer.expect(b':')?;
            let Some(field) = find(one, &mut next, &key).filter(|field| field.wire.path != [0; 3]) else {
                return writer.value().map(drop);
            };
            let (prefix, number) = match field.wire.path {
                [number, 0, 0] => return writer.field(&field.node.shape, u32::from(number)),
                [outer, number, 0] => ([outer, 0], number),
                [outer, inner, number] => ([outer, inner], number),
            };
            let at = embedded.iter().position(|(known, _)| *known == prefix).unwrap_or_else(|| {
                embedded.push((prefix, Vec::new()));
                embedded.len() - 1
            });
            let aside = &mut embedded.get_mut(at)?.1;
            std::mem::swap(&mut writer.out, aside);
            let written = writer.field(&field.node.shape, u32::from(number));
            std::mem::swap(&mut writer.out, aside);
            written
        })?;
        for ([outer, inner], mut content) in embedded {
            if inner != 0 {
                let mut around = Vec::with_capacity(content.len() + 8);
                put_bytes(&mut around, u32::from(inner), &content);
                content = around;
            }
            put_bytes(&mut self.out, u32::from(outer), &content);
        }
        Some(())
    }

    fn field(&mut self, shape: &'a Shape, number: u32) -> Option<()> {
        if self.is_null() {
            return Some(());
        }
        match self.set.resolve(shape) {
            Resolved::Shape(Shape::List(item)) => {
                self.each(b'[', b']', |writer| writer.single(&item.shape, number))
            }
            Resolved::Shape(Shape::Map(item)) => self.each(b'{', b'}', |writer| {
                let key = writer.string()?;
                writer.expect(b':')?;
                writer.nested(number, |writer| {
                    put_bytes(&mut writer.out, 1, &key);
                    match &item.shape {
                        // A list in a map is a message with the items as field 1 (`ExtraValue`).
                        Shape::List(item) => writer.nested(2, |writer| {
                            if writer.is_null() {
                                return Some(());
                            }
                            writer.each(b'[', b']', |writer| writer.single(&item.shape, 1))
                        }),
                        other => writer.single(other, 2),
                    }
                })
            }),
            _ => self.single(shape, number),
        }
    }

    /// Writes one value. Null is written as an empty value, so that a list keeps its length.
    fn single(&mut self, shape: &'a Shape, number: u32) -> Option<()> {
        if let Some(either) = Either::of(self.set, shape) {
            return self.either(either, number);
        }
        let shape =
            match self.set.resolve(shape) {
                Resolved::Struct(_, one) => {
                    return self.nested(number, |writer| {
                        if writer.is_null() { Some(()) } else { writer.message(one) }
                    });
                }
                Resolved::Shape(shape) => shape,
            };
        match shape {
            Shape::String => {
                let text = if self.is_null() { Cow::default() } else { self.string()? };
                put_bytes(&mut self.out, number, &text);
            }
            Shape::Bytes => {
                let text = if self.is_null() { Cow::default() } else { self.string()? };
                return self.nested(number, |writer| decode_base64(&text, &mut writer.out));
            }
            Shape::Time | Shape::MicroTime => return self.nested(number, Self::time),
            Shape::Duration => return self.nested(number, Self::duration),
            Shape::Quantity => {
                // A quantity that has not been normalized may be a JSON number.
                let text =
                    if self.peek() == Some(b'"') { self.string()? } else { Cow::Borrowed(self.value()?) };
                return self.nested(number, |writer| {
                    put_bytes(&mut writer.out, 1, &text);
                    Some(())
                });
            }
            Shape::IntOrString => return self.nested(number, Self::int_or_string),
            Shape::Any => {
                let text = self.value()?;
                return self.nested(number, |writer| {
                    put_bytes(&mut writer.out, 1, text);
                    Some(())
                });
            }
            Shape::Bool => {
                let is = self.value()? == b"true";
                put_tag(&mut self.out, number, VARINT);
                self.out.push(u8::from(is));
            }
            Shape::Int32 | Shape::Int64 => {
                let value = self.integer()?;
                put_tag(&mut self.out, number, VARINT);
                put_varint(&mut self.out, value.cast_unsigned());
            }
            Shape::Number => {
                let value: f64 = std::str::from_utf8(self.value()?).ok()?.parse().ok()?;
                put_tag(&mut self.out, number, FIXED64);
                self.out.extend_from_slice(&value.to_bits().to_le_bytes());
            }
            // Lists of lists and maps in lists have no protobuf form, and no type of Kubernetes has them.
            Shape::List(_) | Shape::Map(_) | Shape::Struct(_) => return None,
        }
        Some(())
    }

    fn integer(&mut self) -> Option<i64> {
        let text = std::str::from_utf8(self.value()?).ok()?;
        // Large integers may have been written as floats.
        text.parse().ok().or_else(|| text.parse::<f64>().ok().map(|value| value as i64))
    }

    fn time(&mut self) -> Option<()> {
        if self.is_null() {
            return Some(());
        }
        let text = self.string()?;
        let text = std::str::from_utf8(&text).ok()?;

        // Releases up to 0.2.1 stored negative years.
        let negative = || jiff::Timestamp::strptime("%Y-%m-%dT%H:%M:%S%.f%z", text.replace('Z', "+0000"));
        let time: jiff::Timestamp = text.parse().or_else(|_| negative()).ok()?;
        put_tag(&mut self.out, 1, VARINT);
        put_varint(&mut self.out, time.as_second().cast_unsigned());
        put_tag(&mut self.out, 2, VARINT);
        put_varint(&mut self.out, i64::from(time.subsec_nanosecond()).cast_unsigned());
        Some(())
    }

    fn duration(&mut self) -> Option<()> {
        let text = self.string()?;
        let duration: jiff::SignedDuration = std::str::from_utf8(&text).ok()?.parse().ok()?;
        put_tag(&mut self.out, 1, VARINT);
        put_varint(&mut self.out, i64::try_from(duration.as_nanos()).ok()?.cast_unsigned());
        Some(())
    }

    fn int_or_string(&mut self) -> Option<()> {
        let is_text = self.peek() == Some(b'"');
        put_tag(&mut self.out, 1, VARINT);
        self.out.push(u8::from(is_text));
        if is_text {
            let text = self.string()?;
            put_bytes(&mut self.out, 3, &text);
        } else {
            let value = self.integer()?;
            put_tag(&mut self.out, 2, VARINT);
            put_varint(&mut self.out, value.cast_unsigned());
        }
        Some(())
    }

    /// Writes a schema or one of its alternatives.
    fn either(&mut self, either: Either, number: u32) -> Option<()> {
        let schema = self.set.by_name(SCHEMA).and_then(|id| self.set.get(id))?;
        self.nested(number, |writer| {
            let allows = |writer: &mut Self, is: bool| {
                if either.allows != 0 {
                    put_tag(&mut writer.out, either.allows, VARINT);
                    writer.out.push(u8::from(is));
                }
            };
            match writer.peek()? {
                b'{' if either.schema == 0 => writer.value().map(drop),
                b'{' => {
                    allows(writer, true);
                    writer.nested(either.schema, |writer| writer.message(schema))
                }
                b'[' => writer.each(b'[', b']', |writer| {
                    if either.is_text {
                        let text = writer.string()?;
                        put_bytes(&mut writer.out, either.list, &text);
                        return Some(());
                    }
                    writer.nested(either.list, |writer| writer.message(schema))
                }),
                _ => {
                    let is = writer.value()? == b"true";
                    allows(writer, is);
                    Some(())
                }
            }
        })
    }
}

/// Finds the field for a key. Keys are sorted like the fields, so the search resumes at `next`.
fn find<'a>(one: &'a StructType, next: &mut usize, key: &[u8]) -> Option<&'a Field> {
    while let Some(field) = one.fields.get(*next) {
        match field.name.as_bytes().cmp(key) {
            std::cmp::Ordering::Less => *next += 1,
            std::cmp::Ordering::Equal => return Some(field),
            std::cmp::Ordering::Greater => break,
        }
    }
    // Fall back to a lookup for keys that are out of order.
    one.field(std::str::from_utf8(key).ok()?)
}

/// Ignores line breaks, which releases up to 0.2.1 stored.
pub(in crate::schema) fn decode_base64(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    const ENGINE: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);

    let digits: Vec<u8> = text.iter().copied().filter(|byte| !matches!(byte, b'\n' | b'\r')).collect();
    ENGINE.decode_vec(digits, out).ok()
}

#[cfg(test)]
mod tests;
