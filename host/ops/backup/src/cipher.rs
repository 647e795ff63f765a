//! Encryption of backups.
//!
//! New backups use the [age](https://age-encryption.org/v1) format with a passphrase taken from the key file, so
//! `age -d` opens them. Backups in the earlier format are still read; see [`legacy`].
//!
//! Invariant: only someone who has the key can write a backup that is accepted. This is why age's public-key
//! recipients are neither written nor read: anyone who knew the public key could plant a backup of their own.

mod legacy;

use age::secrecy::SecretString;
use age::{DecryptError, Decryptor, Encryptor, scrypt};
use std::io::{self, BufReader, Cursor, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

const MIN_KEY_BYTES: usize = 32;
const MAX_KEY_BYTES: usize = 4096;
/// The longest key that is its own passphrase. `age` reads passphrases from a terminal, and macOS limits a line
/// of input to 1024 bytes.
const MAX_PASSPHRASE_BYTES: usize = 1000;
/// The base-2 logarithm of scrypt's cost, which takes 4 MiB. Keys are random, so they need little stretching.
const WORK_FACTOR: u8 = if cfg!(test) { 2 } else { 12 };
/// The highest cost accepted when reading, which takes 256 MiB. It is what `age --passphrase` uses.
const MAX_WORK_FACTOR: u8 = 18;
const AGE_MAGIC: &[u8] = b"age-encryption.org/";
/// The header of a file with a passphrase has about 170 bytes. The limit bounds the parser's memory.
const MAX_HEADER_BYTES: u64 = 4096;

/// The key file is unusable. The operator must provide another one.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read.
    #[error("cannot read the key {}", path.display())]
    Read {
        /// The key file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The key is too short or too long.
    #[error(
        "the key {0} must have {MIN_KEY_BYTES} to {MAX_KEY_BYTES} random bytes; create one with: \
         head -c 32 /dev/urandom | base64 > {0}",
        path.display()
    )]
    Length {
        /// The key file.
        path: PathBuf,
    },
}

/// A backup cannot be encrypted or decrypted. Not retryable.
#[derive(Debug, thiserror::Error)]
pub enum CipherError {
    /// The key does not decrypt the backup's header.
    #[error("the key does not match this backup, or the start of the file is damaged")]
    WrongKey,
    /// The backup was modified or truncated.
    #[error("the file is damaged or truncated")]
    Damaged,
    /// The backup was encrypted to a public key, which does not prove who wrote it.
    #[error(
        "the file is not encrypted with a passphrase, so anyone could have written it; if you trust it, \
         decrypt it with `age -d` and use the result without --key"
    )]
    NotPassphrase,
    /// Decrypting the backup would take too much memory and time.
    #[error(
        "the file has scrypt work factor {0}, and the limit is {MAX_WORK_FACTOR}; if you trust it, \
         decrypt it with `age -d` and use the result without --key"
    )]
    WorkFactor(u8),
    /// The key file holds an age recipient, which is public and must not become a passphrase.
    #[error(
        "the key file holds an age public key, but backups need a secret; create one with: \
         head -c 32 /dev/urandom | base64"
    )]
    PublicKey,
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The secret that backups are encrypted with.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Reads a key file, ignoring a byte order mark and surrounding whitespace.
    ///
    /// # Errors
    /// Fails if the file is unreadable, too long, or short enough to be guessed.
    pub fn read(file: &Path) -> Result<Self, KeyError> {
        let mut bytes = Vec::new();
        std::fs::File::open(file)
            .and_then(|file| file.take(MAX_KEY_BYTES as u64 + 1).read_to_end(&mut bytes))
            .map_err(|source| KeyError::Read { path: file.to_owned(), source })?;
        let secret = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).trim_ascii();
        if secret.len() < MIN_KEY_BYTES || bytes.len() > MAX_KEY_BYTES {
            return Err(KeyError::Length { path: file.to_owned() });
        }
        Ok(Self(secret.to_vec()))
    }

    /// Returns the age passphrase. This mapping is part of the backup format and must never change.
    ///
    /// One line of printable ASCII is its own passphrase. Any other key cannot be typed at a prompt, so its
    /// passphrase is the output of `tr -d ' \t\n\f\r' < KEY | sha256sum`.
    fn passphrase(&self) -> SecretString {
        if self.0.len() <= MAX_PASSPHRASE_BYTES && self.0.iter().all(|byte| matches!(byte, b' '..=b'~')) {
            return String::from_utf8_lossy(&self.0).into_owned().into();
        }
        let bytes: Vec<u8> = self.0.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        hex::encode(ring::digest::digest(&ring::digest::SHA256, &bytes)).into()
    }

    /// Returns whether this looks like the output of `age-keygen -y`.
    fn is_age_recipient(&self) -> bool {
        let is_bech32 = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        self.0.len() >= 62 && self.0.starts_with(b"age1") && self.0.iter().all(is_bech32)
    }
}

/// Returns whether a file that starts with `head` is encrypted, in either format.
pub(crate) fn is_encrypted(head: &[u8; 8]) -> bool {
    head == legacy::MAGIC || AGE_MAGIC.starts_with(head)
}

/// Encrypts all of `plain` to `out`. Blocks.
pub(crate) fn encrypt(secret: &Secret, mut plain: impl Read, out: impl Write) -> Result<(), CipherError> {
    if secret.is_age_recipient() {
        return Err(CipherError::PublicKey);
    }
    let mut recipient = scrypt::Recipient::new(secret.passphrase());
    recipient.set_work_factor(WORK_FACTOR);
    let encryptor = Encryptor::with_recipients(std::iter::once(&recipient as &dyn age::Recipient));
    let mut writer = encryptor.map_err(io::Error::other)?.wrap_output(out)?;
    io::copy(&mut plain, &mut writer)?;
    Ok(writer.finish()?.flush()?)
}

/// Returns a reader of the plaintext. It yields only authenticated bytes, and fails at the first damage, but
/// truncation is only detected by reading to the end. Blocks.
pub(crate) fn decrypt<'a>(
    secret: &Secret,
    mut file: impl Read + 'a,
) -> Result<Box<dyn Read + 'a>, CipherError> {
    let mut head = Vec::new();
    file.by_ref().take(MAX_HEADER_BYTES).read_to_end(&mut head)?;
    if head.starts_with(legacy::MAGIC) {
        return Ok(Box::new(legacy::Reader::new(secret, Cursor::new(head).chain(file))?));
    }
    // Parse the header from the bounded prefix first.
    if !Decryptor::new_buffered(&*head).map_err(|_| CipherError::Damaged)?.is_scrypt() {
        return Err(CipherError::NotPassphrase);
    }
    let mut identity = scrypt::Identity::new(secret.passphrase());
    identity.set_max_work_factor(MAX_WORK_FACTOR);
    let reader = Decryptor::new_buffered(BufReader::new(Cursor::new(head).chain(file)))
        .and_then(|decryptor| decryptor.decrypt(std::iter::once(&identity as &dyn age::Identity)));
    match reader {
        Ok(reader) => Ok(Box::new(AgeReader(reader))),
        Err(
            DecryptError::DecryptionFailed | DecryptError::KeyDecryptionFailed | DecryptError::NoMatchingKeys,
        ) => Err(CipherError::WrongKey),
        Err(DecryptError::ExcessiveWork { required, .. }) => Err(CipherError::WorkFactor(required)),
        Err(_) => Err(CipherError::Damaged),
    }
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, CipherError::Damaged)
}

/// Reports age's authentication failures as [`CipherError::Damaged`].
struct AgeReader<R>(R);

impl<R: Read> Read for AgeReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => damaged(),
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests;
