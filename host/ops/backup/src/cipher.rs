//! A stream that only the owner of a secret can read, and nobody can change or cut off unnoticed.
//!
//! [`MAGIC`], a salt of 32 bytes, then pieces of a mebibyte and a last one of less, each in AES-256-GCM. The key is
//! HKDF-SHA256 of secret and salt; the nonce is the number of the piece, as 12 bytes with the highest first.

use anyhow::{Context, Result, ensure};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::path::Path;

pub(crate) const MAGIC: &[u8; 8] = b"orlopbk1";
const PIECE: usize = if cfg!(test) { 64 } else { 1 << 20 };
const SHORTEST: usize = 32;
const LONGEST: usize = 4096;

/// What backups are encrypted with.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// The content of a file, without the blanks around it.
    ///
    /// # Errors
    /// Where it is short enough to be guessed.
    pub fn read(file: &Path) -> Result<Self> {
        let mut bytes = Vec::new();
        let read =
            std::fs::File::open(file).and_then(|file| file.take(LONGEST as u64 + 1).read_to_end(&mut bytes));
        read.with_context(|| format!("cannot read the key {}", file.display()))?;
        let secret = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).trim_ascii();
        ensure!(
            secret.len() >= SHORTEST && bytes.len() <= LONGEST,
            "the key {0} must have {SHORTEST} to {LONGEST} random bytes; make one by: head -c 32 /dev/urandom | base64 > {0}",
            file.display()
        );
        Ok(Self(secret.to_vec()))
    }

    fn key(&self, salt: &[u8]) -> io::Result<Counted> {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let key = extracted
            .expand(&[MAGIC], &AES_256_GCM)
            .map_err(|_| io::Error::other("no key can be derived"))?;
        Ok(Counted { key: LessSafeKey::new(UnboundKey::from(key)), pieces: 0 })
    }
}

struct Counted {
    key: LessSafeKey,
    pieces: u64,
}

impl Counted {
    fn nonce(&mut self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.pieces.to_be_bytes());
        self.pieces += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Writes all of `plain` to `out`.
pub(crate) fn seal(secret: &Secret, mut plain: impl Read, mut out: impl Write) -> io::Result<()> {
    let salt = rand::random::<[u8; 32]>();
    let mut counted = secret.key(&salt)?;
    out.write_all(MAGIC)?;
    out.write_all(&salt)?;
    loop {
        let mut piece = Vec::new();
        let is_last = plain.by_ref().take(PIECE as u64).read_to_end(&mut piece)? < PIECE;
        let nonce = counted.nonce();
        let sealed = counted.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut piece);
        sealed.map_err(|_| io::Error::other("a piece cannot be encrypted"))?;
        out.write_all(&piece)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Reads what [`seal`] wrote.
pub(crate) struct Opened<R> {
    sealed: R,
    counted: Counted,
    piece: Cursor<Vec<u8>>,
    is_last: bool,
}

impl<R: Read> Opened<R> {
    pub(crate) fn new(secret: &Secret, mut sealed: R) -> io::Result<Self> {
        let mut head = [0; MAGIC.len() + 32];
        sealed.read_exact(&mut head)?;
        let salt = head.strip_prefix(MAGIC).ok_or(ErrorKind::InvalidData)?;
        Ok(Self { counted: secret.key(salt)?, sealed, piece: Cursor::default(), is_last: false })
    }
}

impl<R: Read> Read for Opened<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.piece.read(buffer)?;
        if read > 0 || self.is_last || buffer.is_empty() {
            return Ok(read);
        }
        let mut piece = Vec::new();
        self.sealed.by_ref().take((PIECE + MAX_TAG_LEN) as u64).read_to_end(&mut piece)?;
        let why = match self.counted.pieces {
            0 => "the key is not that of this backup, or its beginning is damaged",
            _ => "it is damaged or cut off",
        };
        let nonce = self.counted.nonce();
        let opened = self.counted.key.open_in_place(nonce, Aad::empty(), &mut piece);
        let length = opened.map_err(|_| io::Error::new(ErrorKind::InvalidData, why))?.len();
        piece.truncate(length);
        (self.piece, self.is_last) = (Cursor::new(piece), length < PIECE);
        self.piece.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn open(secret: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let mut plain = Vec::new();
        Opened::new(&Secret(secret.to_vec()), sealed).ok()?.read_to_end(&mut plain).ok().map(|_| plain)
    }

    proptest! {
        #[test]
        fn only_what_was_sealed_is_read(pieces in 0..4_usize, more in 0..3_usize, at: prop::sample::Index, flip in 1..=255_u8) {
            let (plain, mut sealed) = (vec![7; pieces * PIECE + more], Vec::new());
            seal(&Secret(b"one".to_vec()), &*plain, &mut sealed).unwrap();
            prop_assert_eq!(open(b"one", &sealed), Some(plain));
            prop_assert_eq!(open(b"two", &sealed), None);
            for cut in 0..sealed.len() {
                prop_assert_eq!(open(b"one", &sealed[..cut]), None);
            }
            let at = at.index(sealed.len());
            sealed[at] ^= flip;
            prop_assert_eq!(open(b"one", &sealed), None);
        }
    }
}
