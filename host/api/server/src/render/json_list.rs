//! Renders a list of whole objects as JSON, a piece at a time.
//!
//! Objects are decompressed and encoded only when the client is ready for them. A list of all pods therefore needs
//! little memory, and its first bytes are sent at once.

use crate::body::Chain;
use bytes::{Buf, Bytes};
use orlop_apimachinery::schema::TypeId;
use orlop_apimachinery::{Object, raw};
use std::borrow::Borrow;
use std::iter::Peekable;
use std::sync::Arc;

/// A piece ends with the item that exceeds this size.
const PIECE_BYTES: usize = 192 << 10;

/// An iterator over the non-empty pieces of a list.
pub(crate) struct JsonList<I: Iterator> {
    /// The text before the next item, or `None` after the last piece.
    separator: Option<Bytes>,
    items: Peekable<I>,
    go_type: Option<TypeId>,
}

impl<I: Iterator<Item: Borrow<Arc<Object>>>> JsonList<I> {
    /// `head` is the text before the first item. Without a `go_type`, items are sent as they are stored.
    pub(super) fn new(head: String, items: I, go_type: Option<TypeId>) -> Self {
        Self { separator: Some(head.into()), items: items.peekable(), go_type }
    }

    /// Renders the whole list.
    pub(crate) fn into_chain(mut self) -> Chain {
        self.piece(usize::MAX).unwrap_or_default()
    }

    fn piece(&mut self, limit: usize) -> Option<Chain> {
        let mut piece = Chain::from(self.separator.take()?);
        while let Some(item) = self.items.next() {
            match self.go_type {
                Some(id) => {
                    push_without_type(&mut piece, &orlop_registry::schemas().encode_json(id, item.borrow()))
                }
                None => piece.push(item.borrow().bytes()),
            }
            if self.items.peek().is_some() {
                let comma = Bytes::from_static(b",");
                if piece.remaining() >= limit {
                    self.separator = Some(comma);
                    return Some(piece);
                }
                piece.push(comma);
            }
        }
        piece.push("]}");
        Some(piece)
    }
}

impl<I: Iterator<Item: Borrow<Arc<Object>>>> Iterator for JsonList<I> {
    type Item = Chain;

    fn next(&mut self) -> Option<Chain> {
        self.piece(PIECE_BYTES)
    }
}

/// Appends an object's JSON without `apiVersion` and `kind`, which the items of a built-in type do not have.
fn push_without_type(piece: &mut Chain, text: &Bytes) {
    let (mut members, mut start, mut sent) = (raw::members(text), 1, 0);
    while let Some((key, _)) = members.next() {
        // Both are followed by a comma, because `metadata` comes later.
        let next = members.end() + 1;
        if matches!(key, b"apiVersion" | b"kind") && text.get(members.end()) == Some(&b',') {
            if sent < start {
                piece.push(text.slice(sent..start));
            }
            sent = next;
        }
        if key >= b"kind".as_slice() {
            break;
        }
        start = next;
    }
    piece.push(text.slice(sent..));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const HEAD: &str = r#"{"items":["#;

    fn item(length: usize) -> Value {
        json!({"data": {"kind": "x".repeat(length)}, "metadata": {}})
    }

    fn config_map(length: usize) -> Arc<Object> {
        let mut map = item(length);
        (map["apiVersion"], map["kind"]) = ("v1".into(), "ConfigMap".into());
        Arc::new(Object::from_value(&map).unwrap())
    }

    #[test]
    fn the_pieces_form_the_list_wherever_they_end() {
        let id = orlop_registry::schemas().by_name("api.core.v1.ConfigMap");
        let (half, full) = (PIECE_BYTES / 2, PIECE_BYTES);
        for (lengths, count) in
            [(&[][..], 1), (&[1], 1), (&[full], 1), (&[full, 1], 2), (&[half, half, half, 1, full, full], 3)]
        {
            let objects: Vec<_> = lengths.iter().copied().map(config_map).collect();
            let typeless = json!({"items": lengths.iter().copied().map(item).collect::<Value>()});
            let stored = json!({"items": objects.iter().map(|object| object.to_value()).collect::<Value>()});
            for (go_type, expected) in [(id, typeless.to_string()), (None, stored.to_string())] {
                let list = || JsonList::new(HEAD.to_owned(), objects.iter(), go_type);
                let pieces: Vec<Bytes> = list().map(Chain::into_bytes).collect();
                assert_eq!(pieces.len(), count, "{lengths:?}");
                assert!(pieces.concat() == expected.as_bytes(), "{lengths:?}");
                assert!(list().into_chain().into_bytes() == expected, "{lengths:?}");
            }
        }
    }

    #[test]
    fn items_are_read_only_when_their_piece_is_needed() {
        let mut objects = std::iter::repeat_n(config_map(PIECE_BYTES), 100);
        assert_eq!(JsonList::new(HEAD.to_owned(), &mut objects, None).take(3).count(), 3);
        assert_eq!(objects.len(), 96);
    }
}
