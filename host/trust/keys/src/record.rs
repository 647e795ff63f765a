//! The keyring's record in the store. It is encrypted with a key that only masters have, so that snapshots and etcd
//! clients cannot read it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_pki::Keyring;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use serde::{Deserialize, Serialize};

/// The stored format.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) lineage: String,
    pub(crate) generation: u64,
    /// The nonce, then the keyring's JSON in AES-256-GCM.
    sealed: String,
}

fn key(secret: &str) -> Option<LessSafeKey> {
    let extracted = Salt::new(HKDF_SHA256, b"orlop keyring 1").extract(secret.trim().as_bytes());
    Some(LessSafeKey::new(UnboundKey::from(extracted.expand(&[], &AES_256_GCM).ok()?)))
}

impl Record {
    pub(crate) fn seal(keyring: &Keyring) -> Option<Self> {
        let (nonce, mut text) = (rand::random::<[u8; NONCE_LEN]>(), serde_json::to_vec(keyring).ok()?);
        let key = key(keyring.masters_secrets().next()?)?;
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).ok()?;
        let sealed = STANDARD.encode([&nonce[..], &text].concat());
        Some(Self { lineage: keyring.lineage.clone(), generation: keyring.generation, sealed })
    }

    /// Returns `None` if no secret of `own` decrypts the record, or if its metadata does not match its contents.
    pub(crate) fn open(&self, own: &Keyring) -> Option<Keyring> {
        let bytes = STANDARD.decode(&self.sealed).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_LEN>()?;
        let opened: Keyring = own.masters_secrets().find_map(|secret| {
            let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), sealed.to_vec());
            serde_json::from_slice(key(secret)?.open_in_place(nonce, Aad::empty(), &mut text).ok()?).ok()
        })?;
        (opened.generation == self.generation && opened.lineage == self.lineage).then_some(opened)
    }
}
