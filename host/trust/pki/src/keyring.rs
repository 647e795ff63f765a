//! The keys that all masters share, and their rotation.
//!
//! A rotation has three steps. First the new key becomes trusted. Once all masters know it, it starts signing. When
//! nothing depends on the previous key, that key is retired. Each step creates a new *generation* of the keyring. This
//! module does not distribute the keyring to the masters.

mod directory;
mod key;
mod users;

pub use directory::authorities_ever;
pub(super) use directory::{FILE, write_authorities};
pub use key::{InvalidCa, Key, Root};
pub(super) use users::revoked_until;

use super::PkiError;
use super::describe::{Description, each, seconds};
use super::issue::{DAY, LEAF_LIFETIME};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// The maximum number of revoked keys, and of revoked users. Every node holds the whole list.
const MAX_REVOKED: usize = 4096;
/// A key is rotated when this much of its lifetime remains, or a fifth of its lifetime if that is less.
const RENEW_BEFORE: Duration = DAY.saturating_mul(730);

/// The purpose of a shared key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Signs the certificates of the API server, nodes and users.
    Ca,
    /// Signs the API server's client certificate for aggregated API servers.
    FrontProxyCa,
    /// Signs the certificates that masters use with each other.
    MastersCa,
    /// Signs service account tokens.
    TokenKey,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Ca, Self::FrontProxyCa, Self::MastersCa, Self::TokenKey];

    /// Returns the name used on the command line. For a CA, it is also the base name of its files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ca => "ca",
            Self::FrontProxyCa => "front-proxy-ca",
            Self::MastersCa => "masters-ca",
            Self::TokenKey => "token-key",
        }
    }

    const fn common_name(self) -> &'static str {
        match self {
            Self::Ca | Self::TokenKey => "kubernetes",
            Self::FrontProxyCa => "front-proxy-ca",
            Self::MastersCa => "orlop-masters",
        }
    }

    /// Returns whether only masters hold certificates that this key signs.
    const fn is_internal(self) -> bool {
        matches!(self, Self::FrontProxyCa | Self::MastersCa)
    }
}

/// A key that no longer signs but is still trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// The key without its private part.
    pub key: Key,
    /// When it stopped signing, in seconds since the Unix epoch.
    pub since: i64,
    /// The first generation in which its successor signs.
    pub generation: u64,
}

/// The keys of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The key that currently signs.
    pub signing: Key,
    /// The next signing key, which is already trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Key>,
    /// Previous keys, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Former>,
}

impl Slot {
    /// Returns all trusted keys, starting with the signing key.
    pub fn trusted(&self) -> impl Iterator<Item = &Key> {
        [&self.signing].into_iter().chain(&self.next).chain(self.former.iter().map(|former| &former.key))
    }

    /// Returns the CA bundle that clients must trust, as PEM.
    #[must_use]
    pub fn bundle(&self) -> String {
        let mut anchors: Vec<&str> = Vec::new();
        for anchor in self.trusted().map(Key::anchor) {
            if !anchors.contains(&anchor) {
                anchors.push(anchor);
            }
        }
        match anchors.as_slice() {
            [one] => (*one).to_owned(),
            all => all.iter().flat_map(|anchor| each(anchor)).collect(),
        }
    }
}

/// A key whose certificates are revoked, or a user whose earlier certificates are; see [`Keyring::revoke_user`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoked {
    /// See [`Description::id`].
    pub id: String,
    /// The certificate's subject, if known.
    pub subject: String,
    /// When the certificate expires, in seconds since the Unix epoch.
    pub until: i64,
}

/// The public part of the keyring, which nodes need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trust {
    /// The keyring's generation.
    pub generation: u64,
    /// The CAs, as PEM.
    pub authorities: String,
    /// The certificate of the signing CA.
    pub signing: String,
    /// The IDs of revoked keys.
    pub revoked: BTreeSet<String>,
    /// See [`Keyring::renewals`].
    pub renewals: u64,
}

/// Why a change to the keyring was rejected.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// Only one rotation of each kind can run at a time.
    #[error(
        "a new {0} is waiting until all masters have received it; run `orlop certs` to see which have not"
    )]
    Busy(&'static str),
    /// A CA must be rotated instead of revoked.
    #[error(
        "cannot revoke a CA of the cluster; replace it with `orlop certs rotate` and `orlop certs retire`"
    )]
    Authority,
    /// The masters themselves have certificates of this user.
    #[error("the masters use the name {0} themselves; revoke a single certificate by its file or ID")]
    OwnUser(String),
    /// The revocation list is full.
    #[error("{MAX_REVOKED} keys are already revoked; rotate the CA and retire the previous one instead")]
    Full,
    /// The CA that the operator supplied was rejected.
    #[error(transparent)]
    Unusable(InvalidCa),
    /// An internal PKI operation failed.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// The keys that all masters share. The JSON representation is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keyring {
    /// Identifies the cluster across all rotations.
    pub lineage: String,
    /// Counts changes. It is 0 for the cluster's initial keys.
    pub generation: u64,
    /// Counts how often all hosts were asked to renew their certificates.
    pub renewals: u64,
    /// Revoked keys, oldest first.
    pub revoked: Vec<Revoked>,
    /// When a certificate was last revoked or a key was retired on request, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_revocation: Option<i64>,
    ca: Slot,
    front_proxy_ca: Slot,
    masters_ca: Slot,
    token_key: Slot,
    /// The public parts of retired token keys, by key ID. Tokens in Secrets never expire, and are valid while their
    /// Secret contains them.
    retired_token_keys: BTreeMap<String, String>,
}

impl Keyring {
    /// Returns the keys of one kind.
    #[must_use]
    pub const fn slot(&self, kind: Kind) -> &Slot {
        match kind {
            Kind::Ca => &self.ca,
            Kind::FrontProxyCa => &self.front_proxy_ca,
            Kind::MastersCa => &self.masters_ca,
            Kind::TokenKey => &self.token_key,
        }
    }

    const fn slot_mut(&mut self, kind: Kind) -> &mut Slot {
        match kind {
            Kind::Ca => &mut self.ca,
            Kind::FrontProxyCa => &mut self.front_proxy_ca,
            Kind::MastersCa => &mut self.masters_ca,
            Kind::TokenKey => &mut self.token_key,
        }
    }

    pub(super) fn revoked_ids(&self) -> BTreeSet<String> {
        self.revoked.iter().map(|revoked| revoked.id.clone()).collect()
    }

    pub(super) fn retired_token_keys(&self) -> impl Iterator<Item = &str> {
        self.retired_token_keys.values().map(String::as_str)
    }

    /// Returns the public part that nodes need.
    #[must_use]
    pub fn trust(&self) -> Trust {
        Trust {
            generation: self.generation,
            authorities: self.ca.bundle(),
            signing: self.ca.signing.certificate.clone(),
            revoked: self.revoked_ids(),
            renewals: self.renewals,
        }
    }

    /// Starts a rotation to the `given` CA, or to a newly generated key.
    ///
    /// # Errors
    /// [`ChangeError`]
    pub fn rotate(&mut self, kind: Kind, given: Option<Key>, now: SystemTime) -> Result<(), ChangeError> {
        let slot = self.slot(kind);
        if slot.next.is_some() {
            return Err(ChangeError::Busy(kind.name()));
        }
        let mut key = match given {
            Some(_) if kind != Kind::Ca => {
                return Err(ChangeError::Unusable(InvalidCa::NotClusterCa));
            }
            Some(given) => given.checked(now).map_err(ChangeError::Unusable)?,
            None => Key::new(kind, now)?,
        };
        if slot.trusted().any(|known| known.id() == key.id()) || self.revoked_ids().contains(&key.id()) {
            return Err(ChangeError::Unusable(InvalidCa::KeyReused));
        }
        if kind != Kind::TokenKey {
            key.cross_sign_with(&slot.signing, now)?;
        }
        self.slot_mut(kind).next = Some(key);
        self.generation += 1;
        Ok(())
    }

    /// Stops trusting the previous keys of a kind. Returns how many there were.
    pub fn retire(&mut self, kind: Kind) -> usize {
        let count = self.retire_where(kind, |_| true);
        self.generation += u64::from(count > 0);
        count
    }

    fn retire_where(&mut self, kind: Kind, is_done: impl Fn(&Former) -> bool) -> usize {
        let gone: Vec<Former> = self.slot_mut(kind).former.extract_if(.., |former| is_done(former)).collect();
        for Former { key, .. } in &gone {
            if kind == Kind::TokenKey {
                self.retired_token_keys.insert(key.id(), key.certificate.clone());
            } else if key.root.is_some() {
                // Its root may remain trusted.
                self.revoked.push(Revoked { id: key.id(), subject: key.subject(), until: key.until });
            }
        }
        gone.len()
    }

    /// Revokes all certificates of a key.
    ///
    /// # Errors
    /// [`ChangeError`]
    pub fn revoke(&mut self, revoked: Revoked) -> Result<(), ChangeError> {
        let keys = Kind::ALL.into_iter().flat_map(|kind| self.slot(kind).trusted());
        let mut ids = keys.flat_map(|key| [Some(key.id()), super::describe(key.anchor()).map(|it| it.id)]);
        if ids.any(|id| id.as_ref() == Some(&revoked.id)) {
            return Err(ChangeError::Authority);
        }
        drop(ids);
        let is_full = self.revoked.iter().filter(|it| !it.is_of_user()).count() >= MAX_REVOKED;
        match self.revoked.iter_mut().find(|known| known.id == revoked.id) {
            Some(known) if known.until >= revoked.until => return Ok(()),
            Some(known) => known.until = revoked.until,
            None if is_full => return Err(ChangeError::Full),
            None => self.revoked.push(revoked),
        }
        self.generation += 1;
        Ok(())
    }

    /// Asks all hosts to renew their certificates.
    pub const fn renew(&mut self) {
        self.renewals += 1;
        self.generation += 1;
    }

    /// Returns whether a rotation step is only waiting for all masters to receive this generation.
    #[must_use]
    pub fn waits_for_masters(&self) -> bool {
        Kind::ALL.into_iter().any(|kind| {
            let slot = self.slot(kind);
            slot.next.is_some() || kind.is_internal() && !slot.former.is_empty()
        })
    }

    /// Performs the rotation steps that are due. `is_known` is whether all masters have this generation. Returns
    /// whether the generation changed.
    ///
    /// # Errors
    /// If a key cannot be generated.
    pub fn advance(&mut self, is_known: bool, now: SystemTime) -> Result<bool, PkiError> {
        let (before, time, generation) = (self.clone(), seconds(now), self.generation + 1);
        // Everything that a key signed expires within this time.
        let forgotten = seconds(now.checked_sub(LEAF_LIFETIME).unwrap_or(now));
        for kind in Kind::ALL {
            self.retire_where(
                kind,
                |former| if kind.is_internal() { is_known } else { former.since < forgotten },
            );
            let slot = self.slot_mut(kind);
            if let Some(next) = slot.next.take_if(|_| is_known) {
                let key = Key { secret: String::new(), ..std::mem::replace(&mut slot.signing, next) };
                slot.former.insert(0, Former { key, since: time, generation });
            } else if slot.next.is_none() && slot.signing.is_due(now) {
                let mut key = Key::new(kind, now)?;
                if kind != Kind::TokenKey {
                    key.cross_sign_with(&slot.signing, now)?;
                }
                slot.next = Some(key);
            }
        }
        self.revoked.retain(|revoked| revoked.until >= forgotten);
        let has_changed = *self != before;
        self.generation += u64::from(has_changed);
        Ok(has_changed)
    }
}

impl From<Description> for Revoked {
    fn from(Description { id, subject, until, .. }: Description) -> Self {
        Self { id, subject, until }
    }
}

#[cfg(test)]
mod tests;
