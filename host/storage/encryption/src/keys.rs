//! Encryption keys, and the format of encrypted values.
//!
//! An encrypted value is `orl:enc:1:`, the key's name, `:`, 32 random bytes, and the value encrypted with AES-256-GCM.
//! Each value has its own key, derived with HKDF-SHA256 from the secret and the random bytes, so a secret has no usage
//! limit. The value's store key is authenticated too, so a value cannot be moved to another object.

use bytes::Bytes;
use orlop_store::StoreError;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};

/// The prefix of the store keys of all objects.
pub(crate) const ROOT: &str = "/registry/";
const MAGIC: &[u8] = b"orl:enc:1:";
const SALT: usize = 32;

#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) name: String,
    secret: Prk,
}

/// Selects the key that encrypts objects under some prefixes. `None` stores them unencrypted.
pub(crate) struct Rule {
    pub(crate) prefixes: Vec<String>,
    pub(crate) key: Option<Key>,
}

/// A parsed configuration. The default encrypts nothing and cannot decrypt anything.
#[derive(Default)]
pub struct Keys {
    /// The first matching rule applies.
    pub(crate) rules: Vec<Rule>,
    /// All keys that can decrypt.
    pub(crate) all: Vec<Key>,
}

impl Key {
    pub(crate) fn new(name: &str, secret: &[u8]) -> Self {
        Self { name: name.to_owned(), secret: Salt::new(HKDF_SHA256, MAGIC).extract(secret) }
    }

    /// Derives the cipher for one value. Its key is unique, so the nonce can be constant.
    fn cipher(&self, salt: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let key = LessSafeKey::new(self.secret.expand(&[salt], &AES_256_GCM).ok()?.into());
        Some((key, Nonce::assume_unique_for_key([0; 12])))
    }

    fn seal(&self, key: &[u8], value: &[u8]) -> Option<Bytes> {
        let salt: [u8; SALT] = rand::random();
        let (cipher, nonce) = self.cipher(&salt)?;
        let mut out = [MAGIC, self.name.as_bytes(), b":", &salt, value].concat();
        let start = out.len() - value.len();
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(key), out.get_mut(start..)?).ok()?;
        out.extend_from_slice(tag.as_ref());
        Some(out.into())
    }

    fn open(&self, key: &[u8], sealed: &[u8]) -> Option<Bytes> {
        let (salt, sealed) = sealed.split_at_checked(SALT)?;
        let ((cipher, nonce), mut value) = (self.cipher(salt)?, sealed.to_vec());
        let length = cipher.open_in_place(nonce, Aad::from(key), &mut value).ok()?.len();
        value.truncate(length);
        Some(value.into())
    }
}

/// Splits an encrypted value into the key's name and the remaining bytes.
pub(crate) fn envelope(value: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = value.strip_prefix(MAGIC)?.splitn(2, |byte| *byte == b':');
    Some((std::str::from_utf8(parts.next()?).ok()?, parts.next()?))
}

impl Keys {
    pub(crate) fn writer(&self, key: &[u8]) -> Option<&Key> {
        let fits = |rule: &&Rule| rule.prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
        self.rules.iter().find(fits)?.key.as_ref()
    }

    pub(crate) fn encrypt(&self, key: &[u8], value: &mut Bytes) -> Result<(), StoreError> {
        if let Some(writer) = self.writer(key) {
            *value = writer
                .seal(key, value)
                .ok_or_else(|| StoreError::Invalid { message: "the value cannot be encrypted".to_owned() })?;
        }
        Ok(())
    }

    /// Decrypts the value of the store's `key` in place. A plain value is left as it is.
    ///
    /// # Errors
    /// [`StoreError::Undecryptable`]; the value is unchanged.
    pub fn decrypt(&self, key: &[u8], value: &mut Bytes) -> Result<(), StoreError> {
        let Some((name, sealed)) = envelope(value) else { return Ok(()) };
        let mut named = self.all.iter().filter(|known| known.name == name).peekable();
        let why = if named.peek().is_some() {
            "has another secret under that name, or the value is damaged"
        } else {
            "has no such key"
        };
        let opened =
            named.find_map(|known| known.open(key, sealed)).ok_or_else(|| StoreError::Undecryptable {
                message: format!(
                    "{} is encrypted with the key `{}`, and --encryption-provider-config {why}",
                    key.escape_ascii(),
                    name.escape_debug()
                ),
            })?;
        *value = opened;
        Ok(())
    }
}
