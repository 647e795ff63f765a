//! A few replacements in a text, stored compactly so that they can be kept with every object.

use bytes::{Buf, Bytes};

/// Replacements in ascending order. Each is three `u32`, the offset and the numbers of bytes to remove and to insert,
/// followed by the bytes to insert.
#[derive(Debug, Default)]
pub(crate) struct Edits(Vec<u8>);

impl Edits {
    /// Adds a replacement after the existing ones. Returns `None` beyond 4 GiB.
    pub(crate) fn push(&mut self, at: usize, removed: usize, inserted: &[u8]) -> Option<()> {
        for number in [at, removed, inserted.len()] {
            self.0.extend_from_slice(&u32::try_from(number).ok()?.to_le_bytes());
        }
        self.0.extend_from_slice(inserted);
        Some(())
    }

    /// Returns the edited text. Without replacements, nothing is copied.
    pub(crate) fn apply(&self, text: &Bytes) -> Option<Bytes> {
        if self.0.is_empty() {
            return Some(text.clone());
        }
        let (mut out, mut copied, mut rest) = (Vec::with_capacity(text.len() + self.0.len()), 0, &self.0[..]);
        while !rest.is_empty() {
            let mut number = || rest.try_get_u32_le().ok().map(|number| number as usize);
            let (at, removed, inserted) = (number()?, number()?, number()?);
            out.extend_from_slice(text.get(copied..at)?);
            out.extend_from_slice(rest.split_off(..inserted)?);
            copied = at + removed;
        }
        out.extend_from_slice(text.get(copied..)?);
        Some(out.into())
    }
}
