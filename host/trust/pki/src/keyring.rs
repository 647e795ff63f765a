//! The keys that all masters share, and how one takes another's place.
//!
//! A rotation has three steps. The new key is trusted; once all masters know it, it signs; and when nothing depends on the
//! former one any more, that is retired. Every step is a new *generation* of the keyring. How it gets to all masters is not
//! known here.

mod directory;
mod key;

pub use directory::authorities_ever;
pub(super) use directory::{FILE, write_authorities};
pub use key::{Key, Root};

use super::PkiError;
use super::describe::{Description, each, seconds};
use super::issue::{DAY, LIFE};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// Most keys that are revoked at a time: every node holds the list.
const MAX_REVOKED: usize = 4096;
/// A key is replaced when this much of its life is left, or a fifth where that is less.
const MIN_LEFT: Duration = DAY.saturating_mul(730);

/// What a shared key is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Signs for the API, for nodes and for people.
    Ca,
    /// Signs for the API server, towards servers that extend the API.
    FrontProxyCa,
    /// Signs for masters among themselves.
    MastersCa,
    /// Signs the tokens of service accounts.
    TokenKey,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Ca, Self::FrontProxyCa, Self::MastersCa, Self::TokenKey];

    /// As commands say it; of a CA, the name of its files, too.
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

    /// Whether masters alone have what it signs.
    const fn is_internal(self) -> bool {
        matches!(self, Self::FrontProxyCa | Self::MastersCa)
    }
}

/// A key that signs no more, and is still trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// Without its secret half.
    pub key: Key,
    /// When it stopped signing, in seconds since 1970.
    pub since: i64,
    /// The first generation in which another one signs.
    pub generation: u64,
}

/// The keys of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The one that signs.
    pub signing: Key,
    /// Trusted, and about to sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Key>,
    /// The newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Former>,
}

impl Slot {
    /// All that count; the one that signs is the first.
    pub fn trusted(&self) -> impl Iterator<Item = &Key> {
        [&self.signing].into_iter().chain(&self.next).chain(self.former.iter().map(|former| &former.key))
    }

    /// What clients must trust, as PEM.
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

/// A key whose certificates count no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoked {
    /// See [`Description::id`].
    pub id: String,
    /// Whom it named, where that is known.
    pub subject: String,
    /// When its certificate ends anyhow, in seconds since 1970.
    pub until: i64,
}

/// What a node must know of the keyring. Nothing of it is secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trust {
    /// Of the keyring.
    pub generation: u64,
    /// The CAs, as PEM.
    pub authorities: String,
    /// The certificate of the one that signs.
    pub signing: String,
    /// Ids of keys.
    pub revoked: BTreeSet<String>,
    /// See [`Keyring::renewals`].
    pub renewals: u64,
}

/// Why the keyring stays as it is.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// One rotation of a kind at a time.
    #[error("a new {0} waits until all masters know it; `orlop certs` says which do not")]
    Busy(&'static str),
    /// Such a key is rotated, not revoked.
    #[error("this is a CA of the cluster; replace it by `orlop certs rotate` and `orlop certs retire`")]
    Authority,
    /// The list is full.
    #[error("{MAX_REVOKED} keys are revoked already; rotate the CA and retire the former one instead")]
    Full,
    /// A key that was given.
    #[error("this CA cannot be used: {0}")]
    Unusable(String),
    /// Our own side.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// See the module. Its JSON is a format on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keyring {
    /// Tells the cluster from others, through all rotations.
    pub lineage: String,
    /// Counts changes; 0 for the keys that a cluster began with.
    pub generation: u64,
    /// Counts how often all machines were told to renew their certificates.
    pub renewals: u64,
    /// The oldest first.
    pub revoked: Vec<Revoked>,
    ca: Slot,
    front_proxy_ca: Slot,
    masters_ca: Slot,
    token_key: Slot,
    /// Public keys of retired token keys, by their ids. Tokens in Secrets never end, and count while their Secret has them.
    retired_token_keys: BTreeMap<String, String>,
}

impl Keyring {
    /// The keys of one kind.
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

    /// What nodes must know.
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

    /// Begins a rotation, to a new key or to the CA that is given.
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
                return Err(ChangeError::Unusable("only the cluster's CA can be given".to_owned()));
            }
            Some(given) => given.checked(now).map_err(ChangeError::Unusable)?,
            None => Key::new(kind, now)?,
        };
        if slot.trusted().any(|known| known.id() == key.id()) || self.revoked_ids().contains(&key.id()) {
            return Err(ChangeError::Unusable("the cluster has had its key before".to_owned()));
        }
        if kind != Kind::TokenKey {
            key.bridge_from(&slot.signing, now)?;
        }
        self.slot_mut(kind).next = Some(key);
        self.generation += 1;
        Ok(())
    }

    /// Stops trusting the former keys of a kind. Returns how many there were.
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
                // Its root may go on being trusted.
                self.revoked.push(Revoked { id: key.id(), subject: key.subject(), until: key.until });
            }
        }
        gone.len()
    }

    /// Lets no certificate of a key count any more.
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
        let is_full = self.revoked.len() >= MAX_REVOKED;
        match self.revoked.iter_mut().find(|known| known.id == revoked.id) {
            Some(known) if known.until >= revoked.until => return Ok(()),
            Some(known) => known.until = revoked.until,
            None if is_full => return Err(ChangeError::Full),
            None => self.revoked.push(revoked),
        }
        self.generation += 1;
        Ok(())
    }

    /// Tells all machines to renew their certificates.
    pub const fn renew(&mut self) {
        self.renewals += 1;
        self.generation += 1;
    }

    /// Whether a step waits for nothing but all masters' knowing this generation.
    #[must_use]
    pub fn waits_for_masters(&self) -> bool {
        Kind::ALL.into_iter().any(|kind| {
            let slot = self.slot(kind);
            slot.next.is_some() || kind.is_internal() && !slot.former.is_empty()
        })
    }

    /// Takes the steps that are due. `is_known` says whether all masters have this generation. Returns whether it is a new
    /// one now.
    ///
    /// # Errors
    /// Where no key can be made.
    pub fn advance(&mut self, is_known: bool, now: SystemTime) -> Result<bool, PkiError> {
        let (before, time, generation) = (self.clone(), seconds(now), self.generation + 1);
        // All that a key has signed ends within that time.
        let forgotten = seconds(now.checked_sub(LIFE).unwrap_or(now));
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
                    key.bridge_from(&slot.signing, now)?;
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
