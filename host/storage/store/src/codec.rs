//! The binary encoding of all data on disk and in Raft messages.
//!
//! Integers are LEB128 varints, byte strings are length-prefixed, and every record starts with a version byte. A
//! decoder returns an error for any input that no encoder could have written. It never panics and never allocates more
//! than the length of its input.

use bytes::Bytes;

/// A record cannot be decoded. Not retryable: the data is corrupt or was written by a newer version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The record ends too early.
    #[error("the record is truncated")]
    Truncated,
    /// A newer version of Orlop wrote the record.
    #[error("unknown record version {found}")]
    Version {
        /// The version byte.
        found: u8,
    },
    /// The record contains an unknown tag.
    #[error("unknown tag {found} in {record}")]
    Tag {
        /// The type of the record.
        record: &'static str,
        /// The tag.
        found: u8,
    },
    /// An integer has more than 64 bits or does not fit its field.
    #[error("an integer is out of range")]
    Integer,
    /// Transactions are nested more deeply than allowed.
    #[error("the record is nested too deeply")]
    Depth,
    /// Text that is not UTF-8.
    #[error("text is not UTF-8")]
    Text,
    /// Bytes after the end of the record.
    #[error("the record has {extra} trailing bytes")]
    Trailing {
        /// The number of trailing bytes.
        extra: usize,
    },
}

/// Appends to a buffer.
#[derive(Debug, Default)]
pub struct Encoder {
    buf: Vec<u8>,
}

impl Encoder {
    /// Creates an empty record with space for `capacity` bytes.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self { buf: Vec::with_capacity(capacity) }
    }

    /// Writes one byte.
    pub fn u8(&mut self, v: u8) -> &mut Self {
        self.buf.push(v);
        self
    }

    /// Writes a varint.
    pub fn varint(&mut self, mut v: u64) -> &mut Self {
        while v >= 0x80 {
            self.buf.push((v as u8) | 0x80);
            v >>= 7;
        }
        self.buf.push(v as u8);
        self
    }

    /// Writes a signed number as the varint of its bits.
    pub fn signed(&mut self, v: i64) -> &mut Self {
        self.varint(v.cast_unsigned())
    }

    /// Writes a Boolean as one byte, 0 or 1.
    pub fn flag(&mut self, v: bool) -> &mut Self {
        self.u8(v.into())
    }

    /// Writes length-prefixed bytes.
    pub fn bytes(&mut self, v: &[u8]) -> &mut Self {
        self.varint(v.len() as u64);
        self.buf.extend_from_slice(v);
        self
    }

    /// Writes bytes without a length. Only valid as the last field.
    pub fn rest(&mut self, v: &[u8]) -> &mut Self {
        self.buf.extend_from_slice(v);
        self
    }

    /// Returns the number of bytes written so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.buf.len()
    }

    /// Returns whether nothing has been written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.buf.is_empty()
    }

    /// Returns the encoded record.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.buf
    }
}

/// Reads what an [`Encoder`] wrote.
#[derive(Clone, Copy, Debug)]
pub struct Decoder<'a> {
    buf: &'a [u8],
}

impl<'a> Decoder<'a> {
    /// Reads `buf` from its start.
    #[must_use]
    pub const fn new(buf: &'a [u8]) -> Self {
        Self { buf }
    }

    /// Reads the leading version byte of a record and checks that it equals `known`.
    ///
    /// # Errors
    /// [`DecodeError::Version`] if it differs.
    pub fn version(buf: &'a [u8], known: u8) -> Result<Self, DecodeError> {
        let mut d = Self::new(buf);
        match d.u8()? {
            v if v == known => Ok(d),
            found => Err(DecodeError::Version { found }),
        }
    }

    /// Reads one byte.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`]
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        let (first, rest) = self.buf.split_first().ok_or(DecodeError::Truncated)?;
        self.buf = rest;
        Ok(*first)
    }

    /// Reads a varint.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::Integer`]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut v = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                return Err(DecodeError::Integer);
            }
            v |= bits << shift;
            if byte & 0x80 == 0 {
                // Each value has exactly one encoding, because the state must be identical byte for byte.
                return if byte == 0 && shift > 0 { Err(DecodeError::Integer) } else { Ok(v) };
            }
        }
        Err(DecodeError::Integer)
    }

    /// Reads a signed number.
    ///
    /// # Errors
    /// See [`Decoder::varint`].
    pub fn signed(&mut self) -> Result<i64, DecodeError> {
        self.varint().map(u64::cast_signed)
    }

    /// Reads a Boolean: one byte, 0 or 1.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::Tag`]
    pub fn flag(&mut self) -> Result<bool, DecodeError> {
        self.one_of("flag", &[false, true])
    }

    /// Reads one byte as an index into `all`.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::Tag`]
    pub fn one_of<T: Copy>(&mut self, record: &'static str, all: &[T]) -> Result<T, DecodeError> {
        let found = self.u8()?;
        all.get(usize::from(found)).copied().ok_or(DecodeError::Tag { record, found })
    }

    /// Reads a count, then calls `read` that many times.
    ///
    /// # Errors
    /// Those of [`Decoder::length`] and of `read`.
    pub fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let count = self.length()?;
        let mut all = Vec::with_capacity(count.min(1024));
        for _ in 0..count {
            all.push(read(self)?);
        }
        Ok(all)
    }

    /// Reads a varint that gives the count or length of the data that follows.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] if it exceeds the remaining input.
    pub fn length(&mut self) -> Result<usize, DecodeError> {
        let n = usize::try_from(self.varint()?).map_err(|_| DecodeError::Integer)?;
        if n > self.buf.len() { Err(DecodeError::Truncated) } else { Ok(n) }
    }

    /// Reads length-prefixed bytes.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::Integer`]
    pub fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let n = self.length()?;
        let (head, rest) = self.buf.split_at_checked(n).ok_or(DecodeError::Truncated)?;
        self.buf = rest;
        Ok(head)
    }

    /// Reads and copies length-prefixed bytes, so that a long-lived value does not keep the input buffer alive.
    ///
    /// # Errors
    /// See [`Decoder::bytes`].
    pub fn owned(&mut self) -> Result<Bytes, DecodeError> {
        self.bytes().map(Bytes::copy_from_slice)
    }

    /// Reads a length-prefixed string.
    ///
    /// # Errors
    /// Those of [`Decoder::bytes`], and [`DecodeError::Text`].
    pub fn text(&mut self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| DecodeError::Text)
    }

    /// Returns the remaining input.
    #[must_use]
    pub const fn rest(self) -> &'a [u8] {
        self.buf
    }

    /// Checks that nothing is left.
    ///
    /// # Errors
    /// [`DecodeError::Trailing`]
    pub const fn finish(self) -> Result<(), DecodeError> {
        if self.buf.is_empty() { Ok(()) } else { Err(DecodeError::Trailing { extra: self.buf.len() }) }
    }
}
