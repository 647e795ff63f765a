//! Domain names.

use std::fmt;

/// The maximum length of a name in bytes, including length bytes and the root.
const MAX_NAME_LENGTH: usize = 255;
const MAX_LABEL: usize = 63;

/// A domain name in wire format: length-prefixed labels followed by a zero byte.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Name(Box<[u8]>);

impl Name {
    /// Parses `www.example.org`, with or without a trailing dot. Returns `None` for an invalid name or the root.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.strip_suffix('.').unwrap_or(text);
        Self::of(text.split('.'))
    }

    /// Builds a name from labels. Returns `None` if a label is empty, or a label or the name is too long.
    pub(crate) fn of<'a>(labels: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut wire = Vec::with_capacity(64);
        for label in labels {
            let length = u8::try_from(label.len()).ok().filter(|l| (1..=MAX_LABEL).contains(&(*l).into()))?;
            wire.push(length);
            wire.extend_from_slice(label.as_bytes());
        }
        wire.push(0);
        (wire.len() <= MAX_NAME_LENGTH).then(|| Self(wire.into()))
    }

    /// Wraps the bytes that [`super::read`] has assembled. Returns `None` if the name is too long.
    pub(super) fn from_wire(wire: Vec<u8>) -> Option<Self> {
        (wire.len() <= MAX_NAME_LENGTH).then(|| Self(wire.into()))
    }

    /// Prepends `labels` to this name.
    pub(crate) fn child<'a>(&self, labels: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut wire = Self::of(labels)?.0.into_vec();
        wire.pop();
        wire.extend_from_slice(&self.0);
        Self::from_wire(wire)
    }

    /// Returns the wire format.
    pub(crate) fn wire(&self) -> &[u8] {
        &self.0
    }

    /// Returns the form in which names are compared. Length bytes are below all letters, so they are unchanged.
    pub(crate) fn to_lowercase(&self) -> Self {
        Self(self.0.to_ascii_lowercase().into())
    }

    /// Iterates over the labels, each with the offset of its length byte.
    fn label_offsets(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let mut at = 0;
        std::iter::from_fn(move || {
            let length = usize::from(*self.0.get(at)?);
            let label = self.0.get(at + 1..at + 1 + length).filter(|label| !label.is_empty())?;
            let offset = at;
            at += 1 + length;
            Some((offset, label))
        })
    }

    /// Returns the labels before those of `zone`, leftmost first, or `None` if the name is not in the zone. Both must
    /// be lowercase. A label that is not UTF-8 is replaced with one that matches no object.
    pub(crate) fn labels_below(&self, zone: &Self) -> Option<Vec<&str>> {
        let above = self.0.len().checked_sub(zone.0.len())?;
        if self.0.get(above..)? != &*zone.0 {
            return None;
        }
        let mut end = 0;
        let mut labels = Vec::new();
        for (offset, label) in self.label_offsets().take_while(|(offset, _)| *offset < above) {
            end = offset + 1 + label.len();
            labels.push(std::str::from_utf8(label).unwrap_or("?"));
        }
        // A match that starts in the middle of a label does not count.
        (end == above).then_some(labels)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (_, label) in self.label_offsets() {
            write!(f, "{}.", label.escape_ascii())?;
        }
        if self.0.len() == 1 { f.write_str(".") } else { Ok(()) }
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
