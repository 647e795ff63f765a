//! Reads backups that were encrypted before Orlop used the age format.
//!
//! A file is [`MAGIC`], a 32-byte salt, then chunks of 1 MiB and a shorter last one, each encrypted with
//! AES-256-GCM. The key is HKDF-SHA256 of the secret and the salt. The nonce is the chunk's number, as 12
//! big-endian bytes.

use super::{CipherError, Secret, damaged};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use std::io::{self, Cursor, ErrorKind, Read};

pub(super) const MAGIC: &[u8; 8] = b"orlopbk1";
const CHUNK: usize = 1 << 20;

/// The key of one file, and the number of its next chunk.
struct ChunkKey {
    key: LessSafeKey,
    chunks: u64,
}

impl ChunkKey {
    fn new(secret: &Secret, salt: &[u8]) -> io::Result<Self> {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&secret.0);
        let key = extracted
            .expand(&[MAGIC], &AES_256_GCM)
            .map_err(|_| io::Error::other("cannot derive the key"))?;
        Ok(Self { key: LessSafeKey::new(UnboundKey::from(key)), chunks: 0 })
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.chunks.to_be_bytes());
        self.chunks += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Yields the plaintext of a file.
pub(super) struct Reader<R> {
    file: R,
    key: ChunkKey,
    chunk_bytes: usize,
    chunk: Cursor<Vec<u8>>,
    is_last: bool,
}

impl<R: Read> Reader<R> {
    pub(super) fn new(secret: &Secret, mut file: R) -> Result<Self, CipherError> {
        let mut head = [0; MAGIC.len() + 32];
        file.read_exact(&mut head).map_err(|_| CipherError::Damaged)?;
        let key = ChunkKey::new(secret, head.strip_prefix(MAGIC).ok_or(CipherError::Damaged)?)?;
        Ok(Self { file, key, chunk_bytes: CHUNK, chunk: Cursor::default(), is_last: false })
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.chunk.read(buffer)?;
        if read > 0 || self.is_last || buffer.is_empty() {
            return Ok(read);
        }
        let mut chunk = Vec::new();
        self.file.by_ref().take((self.chunk_bytes + MAX_TAG_LEN) as u64).read_to_end(&mut chunk)?;
        let is_first = self.key.chunks == 0;
        let nonce = self.key.next_nonce();
        let length = match self.key.key.open_in_place(nonce, Aad::empty(), &mut chunk) {
            Ok(plain) => plain.len(),
            Err(_) if is_first => return Err(io::Error::new(ErrorKind::InvalidData, CipherError::WrongKey)),
            Err(_) => return Err(damaged()),
        };
        chunk.truncate(length);
        (self.chunk, self.is_last) = (Cursor::new(chunk), length < self.chunk_bytes);
        self.chunk.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SMALL_CHUNK: usize = 64;

    /// Encrypts as earlier releases did, with smaller chunks.
    fn seal(secret: &[u8], plain: &[u8]) -> Vec<u8> {
        let salt = rand::random::<[u8; 32]>();
        let (mut key, mut file) =
            (ChunkKey::new(&Secret(secret.to_vec()), &salt).unwrap(), [&MAGIC[..], &salt].concat());
        for start in (0..=plain.len()).step_by(SMALL_CHUNK) {
            let (mut chunk, nonce) =
                (plain[start..plain.len().min(start + SMALL_CHUNK)].to_vec(), key.next_nonce());
            key.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut chunk).unwrap();
            file.extend(chunk);
        }
        file
    }

    fn open(secret: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let mut reader =
            Reader { chunk_bytes: SMALL_CHUNK, ..Reader::new(&Secret(secret.to_vec()), sealed).ok()? };
        let mut plain = Vec::new();
        reader.read_to_end(&mut plain).ok().map(|_| plain)
    }

    proptest! {
        #[test]
        fn only_intact_files_are_read(chunks in 0..4_usize, more in 0..3_usize, at: prop::sample::Index, flip in 1..=255_u8) {
            let plain = vec![7; chunks * SMALL_CHUNK + more];
            let mut sealed = seal(b"one", &plain);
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
