//! Reads and replaces members of canonical JSON without building a tree.
//!
//! Canonical JSON is compact and has sorted keys, as the API server writes objects. Any other JSON without whitespace
//! is also read correctly. For all other input, iteration ends early.

mod reader;
mod text;

pub use reader::{Reader, split_array};
pub use text::JsonText;

use std::cmp::Ordering;

/// With the feature `raw_value`, serde_json replaces an object that starts with this key by the JSON in the key's string
/// value, with no limit on the total depth. Orlop is built without the feature, but older releases, their plugins and
/// many Rust clients have it.
pub const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// Iterates over the members of an object in order, yielding each raw key without quotes and its raw value. Yields
/// nothing if the text is not an object.
#[derive(Clone, Debug)]
pub struct Members<'t> {
    text: &'t [u8],
    at: usize,
}

/// See [`Members`].
#[must_use]
pub const fn members(text: &[u8]) -> Members<'_> {
    Members { text, at: 0 }
}

/// The value of one member.
#[must_use]
pub fn member<'t>(text: &'t [u8], name: &str) -> Option<&'t [u8]> {
    let mut left = members(text).take_while(|(key, _)| !compare_key(name, key).is_lt());
    left.find(|(key, _)| *key == name.as_bytes()).map(|(_, value)| value)
}

/// The value at a path of member names.
#[must_use]
pub fn at<'t>(text: &'t [u8], path: &[&str]) -> Option<&'t [u8]> {
    path.iter().try_fold(text, |text, name| member(text, name))
}

/// The text between the quotes of a string, with its escapes unchanged. Returns `None` for other values.
#[must_use]
pub fn string(text: &[u8]) -> Option<&str> {
    str::from_utf8(text.strip_prefix(b"\"")?.strip_suffix(b"\"")?).ok()
}

/// Iterates over the items of an array. Yields nothing for other values.
pub fn items(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let before = if at == 0 { b'[' } else { b',' };
        if *text.get(at)? != before {
            return None;
        }
        let start = at + 1;
        at = value_end(text, start)?;
        text.get(start..at).filter(|item| !item.is_empty())
    })
}

impl Members<'_> {
    /// Returns the offset just after the most recently yielded member.
    #[must_use]
    pub const fn end(&self) -> usize {
        self.at
    }
}

impl<'t> Iterator for Members<'t> {
    type Item = (&'t [u8], &'t [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let before = if self.at == 0 { b'{' } else { b',' };
        if *self.text.get(self.at)? != before || *self.text.get(self.at + 1)? != b'"' {
            return None;
        }
        let key = self.at + 2;
        let colon = string_end(self.text, key)?;
        if *self.text.get(colon)? != b':' {
            return None;
        }
        let end = value_end(self.text, colon + 1)?;
        self.at = end;
        Some((self.text.get(key..colon - 1)?, self.text.get(colon + 1..end)?))
    }
}

/// Returns the offset after the string whose first character is at `at`.
pub(crate) fn string_end(text: &[u8], mut at: usize) -> Option<usize> {
    loop {
        // Scan eight bytes at a time for the first byte that may end the string.
        while let Some(word) = text.get(at..).and_then(|rest| rest.first_chunk()) {
            let word = u64::from_le_bytes(*word);
            let found = byte_matches(word, b'"') | byte_matches(word, b'\\');
            if found != 0 {
                at += found.trailing_zeros() as usize / 8;
                break;
            }
            at += 8;
        }
        at += text.get(at..)?.iter().position(|b| matches!(b, b'"' | b'\\'))?;
        if text.get(at) == Some(&b'"') {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// Sets the high bit of each byte of `word` that equals `byte`. Only the lowest set bit is reliable. See Warren,
/// *Hacker's Delight*, "Find First 0-Byte".
const fn byte_matches(word: u64, byte: u8) -> u64 {
    const EACH: u64 = u64::from_le_bytes([1; 8]);
    let zeros = word ^ (EACH * byte as u64);
    zeros.wrapping_sub(EACH) & !zeros & (EACH << 7)
}

/// Returns the offset after the value that starts at `at`.
pub(crate) fn value_end(text: &[u8], at: usize) -> Option<usize> {
    match text.get(at)? {
        b'"' => string_end(text, at + 1),
        b'{' | b'[' => container_end(text, at + 1),
        _ => Some(at + text.get(at..)?.iter().position(|b| matches!(b, b',' | b'}' | b']'))?),
    }
}

/// The number of bytes that [`container_end`] classifies at once, with one bit for each.
const BLOCK: usize = u64::BITS as usize;

/// Returns the offset after the object or array whose first item is at `at`.
///
/// It branches on brackets only, because a branch for each string is usually mispredicted. See Langdale and Lemire,
/// *Parsing Gigabytes of JSON per Second*.
fn container_end(text: &[u8], mut at: usize) -> Option<usize> {
    if matches!(text.get(at)?, b'}' | b']') {
        return Some(at + 1);
    }
    let (mut depth, mut starts_in_string, mut starts_escaped) = (1_usize, false, false);
    let mut padded = [0; BLOCK];
    loop {
        let rest = text.get(at..).filter(|rest| !rest.is_empty())?;
        let block = match rest.first_chunk() {
            Some(block) => block,
            None => {
                padded.get_mut(..rest.len())?.copy_from_slice(rest);
                &padded
            }
        };
        let escaped = escaped_bytes(positions(block, |byte| byte == b'\\'), &mut starts_escaped);
        // A byte is in a string if an odd number of quotes precedes it.
        let mut in_string = (positions(block, |byte| byte == b'"') & !escaped) ^ u64::from(starts_in_string);
        for shift in [1, 2, 4, 8, 16, 32] {
            in_string ^= in_string << shift;
        }
        starts_in_string = in_string >> (BLOCK - 1) == 1;
        // Square and curly brackets differ in one bit.
        let mut brackets =
            positions(block, |byte| (byte | 0x20 == b'{') | (byte | 0x20 == b'}')) & !in_string;
        while brackets != 0 {
            let offset = brackets.trailing_zeros() as usize;
            depth = depth + 2 * usize::from(block.get(offset)? | 0x20 == b'{') - 1;
            if depth == 0 {
                return Some(at + offset + 1);
            }
            brackets &= brackets - 1;
        }
        at += BLOCK;
    }
}

/// Returns one bit for each byte that matches. The comparisons compile to vector instructions.
fn positions(block: &[u8; BLOCK], matches: impl Fn(u8) -> bool) -> u64 {
    /// A multiplication by this moves the lowest bit of each byte into the highest byte.
    const GATHER: u64 = 0x0102_0408_1020_4080;
    let mut flags = [0; BLOCK];
    for (flag, byte) in flags.iter_mut().zip(block) {
        *flag = u8::from(matches(*byte));
    }
    let words = flags.as_chunks().0.iter().rev();
    words.fold(0, |bits, word| bits << 8 | u64::from_le_bytes(*word).wrapping_mul(GATHER) >> 56)
}

/// Returns the bytes of a block that a backslash escapes. `carry` specifies whether the first one is escaped, and is
/// updated for the next block.
fn escaped_bytes(mut backslashes: u64, carry: &mut bool) -> u64 {
    let mut escaped = u64::from(std::mem::take(carry));
    backslashes &= !escaped;
    while backslashes != 0 {
        let first = 1 << backslashes.trailing_zeros();
        escaped |= first << 1;
        *carry = first << 1 == 0;
        backslashes &= !(first | escaped);
    }
    escaped
}

/// Returns the object with members set (`Some` raw value) or removed (`None`). `changes` must be sorted by key, and the
/// keys must not need escaping. All other members are copied unchanged.
#[must_use]
pub fn with_members(text: &[u8], changes: &[(&str, Option<&[u8]>)]) -> Vec<u8> {
    let room: usize = changes.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len) + 4).sum();
    let mut out = Vec::with_capacity(text.len() + room);
    let mut put = |key: &[u8], value: &[u8]| {
        out.push(if out.is_empty() { b'{' } else { b',' });
        out.push(b'"');
        out.extend_from_slice(key);
        out.extend_from_slice(b"\":");
        out.extend_from_slice(value);
    };
    let mut changes = changes.iter().peekable();
    for (key, value) in members(text) {
        while let Some((new, value)) = changes.next_if(|(new, _)| compare_key(new, key).is_lt()) {
            if let Some(value) = value {
                put(new.as_bytes(), value);
            }
        }
        let changed = changes.next_if(|(new, _)| new.as_bytes() == key);
        if let Some(value) = changed.map_or(Some(value), |(_, value)| *value) {
            put(key, value);
        }
    }
    for (new, value) in changes {
        if let Some(value) = value {
            put(new.as_bytes(), value);
        }
    }
    if out.is_empty() {
        out.push(b'{');
    }
    out.push(b'}');
    out
}

/// Returns whether two objects have the same members, ignoring `except`.
#[must_use]
pub fn same_but(a: &[u8], b: &[u8], except: &[&str]) -> bool {
    let counts = |(key, _): &(&[u8], &[u8])| !except.iter().any(|name| name.as_bytes() == *key);
    members(a).filter(counts).eq(members(b).filter(counts))
}

/// Compares a path step with a key in canonical order. An escaped key does not sort like its raw text, so no step is
/// considered to precede it.
#[must_use]
pub fn compare_key(step: &str, key: &[u8]) -> Ordering {
    match step.as_bytes().cmp(key) {
        Ordering::Less if key.contains(&b'\\') => Ordering::Greater,
        order => order,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Map, Value, json};

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i32>().prop_map(Value::from),
            any::<i32>().prop_map(|n| Value::from(f64::from(n) / 8.0)),
            "[a-c\"\\\\{}\\[\\],:é]{0,20}".prop_map(Value::from),
        ];
        leaf.prop_recursive(3, 24, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                proptest::collection::btree_map("[a-c\"\\\\]{0,3}", inner, 0..4)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn members_match_a_full_parser(value in value()) {
            let text = value.to_string();
            let read: Map<String, Value> = members(text.as_bytes())
                .map(|(key, value)| {
                    let key = format!("\"{}\"", std::str::from_utf8(key).unwrap());
                    (serde_json::from_str(&key).unwrap(), serde_json::from_slice(value).unwrap())
                })
                .collect();
            prop_assert_eq!(read, value.as_object().cloned().unwrap_or_default());
        }

        #[test]
        fn a_container_ends_at_any_offset_in_a_block(value in value()) {
            for padding in 0..=BLOCK {
                let text = json!(["a".repeat(padding), value, "\\\"]\\"]).to_string();
                prop_assert_eq!(value_end(format!("{text},[]]").as_bytes(), 0), Some(text.len()));
                prop_assert_eq!(value_end(&text.as_bytes()[..text.len() - 1], 0), None);
            }
        }

        #[test]
        fn a_member_is_found_by_its_name(value in value(), name in "[a-c]{0,3}") {
            let found = member(value.to_string().as_bytes(), &name).map(|v| serde_json::from_slice(v).unwrap());
            prop_assert_eq!(found, value.get(&name).cloned());
        }

        #[test]
        fn reading_terminates_on_any_input(text in "[a\"\\\\{}\\[\\],:]{0,12}") {
            let _ = members(text.as_bytes()).count();
        }

        #[test]
        fn replacing_members_matches_editing_a_tree(
            object in proptest::collection::btree_map("[a-e]{1,2}", value(), 0..5),
            changes in proptest::collection::btree_map("[a-e]{1,2}", proptest::option::of(value()), 0..5),
        ) {
            let mut expected: Map<String, Value> = object.into_iter().collect();
            let text = Value::Object(expected.clone()).to_string();
            let texts: Vec<(&str, Option<String>)> =
                changes.iter().map(|(k, v)| (k.as_str(), v.as_ref().map(Value::to_string))).collect();
            let edits: Vec<(&str, Option<&[u8]>)> =
                texts.iter().map(|(k, v)| (*k, v.as_ref().map(String::as_bytes))).collect();
            let changed = with_members(text.as_bytes(), &edits);
            let names: Vec<&str> = changes.keys().map(String::as_str).collect();
            prop_assert!(same_but(text.as_bytes(), &changed, &names));
            for (key, value) in &changes {
                match value {
                    Some(value) => expected.insert(key.clone(), value.clone()),
                    None => expected.remove(key),
                };
            }
            prop_assert_eq!(String::from_utf8(changed).unwrap(), Value::Object(expected).to_string());
        }
    }

    #[test]
    fn differences_are_detected() {
        let (a, b) = (json!({"a": 1, "b": {"c": 2}}).to_string(), json!({"a": 1, "b": {"c": 3}}).to_string());
        assert!(same_but(a.as_bytes(), b.as_bytes(), &["b"]));
        assert!(!same_but(a.as_bytes(), b.as_bytes(), &["a"]));
        assert!(!same_but(a.as_bytes(), b"{}", &["b"]));
    }

    /// Cargo unifies features, so any new dependency could change this.
    #[test]
    fn serde_json_reserves_no_keys() {
        for key in [RESERVED_KEY, "$serde_json::private::Number"] {
            let value = json!({ key: "1" });
            assert_eq!(value.to_string().parse::<Value>().unwrap(), value);
        }
    }
}
