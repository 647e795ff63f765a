//! Domain names.

use std::fmt;

/// Bytes of a name, lengths and root included.
const LONGEST: usize = 255;
const MAX_LABEL: usize = 63;

/// A domain name as on the wire: each label after its length, and the root's zero.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Name(Box<[u8]>);

impl Name {
    /// Reads `www.example.org`, with or without a dot at its end. `None` where it is no name, or the root.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.strip_suffix('.').unwrap_or(text);
        Self::of(text.split('.'))
    }

    /// The name of these labels; `None` where one is empty or anything is too long.
    pub(crate) fn of<'a>(labels: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut wire = Vec::with_capacity(64);
        for label in labels {
            let length = u8::try_from(label.len()).ok().filter(|l| (1..=MAX_LABEL).contains(&(*l).into()))?;
            wire.push(length);
            wire.extend_from_slice(label.as_bytes());
        }
        wire.push(0);
        (wire.len() <= LONGEST).then(|| Self(wire.into()))
    }

    /// Takes what [`super::read`] has put together; `None` where it is too long.
    pub(super) fn from_wire(wire: Vec<u8>) -> Option<Self> {
        (wire.len() <= LONGEST).then(|| Self(wire.into()))
    }

    /// This name below `labels`.
    pub(crate) fn child<'a>(&self, labels: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut wire = Self::of(labels)?.0.into_vec();
        wire.pop();
        wire.extend_from_slice(&self.0);
        Self::from_wire(wire)
    }

    /// As on the wire.
    pub(crate) fn wire(&self) -> &[u8] {
        &self.0
    }

    /// The name by which names are compared. Lengths are smaller than any letter, so they stay.
    pub(crate) fn to_lowercase(&self) -> Self {
        Self(self.0.to_ascii_lowercase().into())
    }

    /// What follows each label's length, with the place of that length.
    fn places(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let mut at = 0;
        std::iter::from_fn(move || {
            let length = usize::from(*self.0.get(at)?);
            let label = self.0.get(at + 1..at + 1 + length).filter(|label| !label.is_empty())?;
            let place = at;
            at += 1 + length;
            Some((place, label))
        })
    }

    /// The labels before those of `zone`, the first one first; `None` where the name is not in the zone. Both must be
    /// lowercase. What is no text is no name of an object either, and becomes one that none has.
    pub(crate) fn labels_below(&self, zone: &Self) -> Option<Vec<&str>> {
        let above = self.0.len().checked_sub(zone.0.len())?;
        if self.0.get(above..)? != &*zone.0 {
            return None;
        }
        let mut end = 0;
        let mut labels = Vec::new();
        for (place, label) in self.places().take_while(|(place, _)| *place < above) {
            end = place + 1 + label.len();
            labels.push(std::str::from_utf8(label).unwrap_or("?"));
        }
        // Where the zone's bytes begin in the middle of a label they are no zone.
        (end == above).then_some(labels)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (_, label) in self.places() {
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
