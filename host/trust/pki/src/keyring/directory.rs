//! The keyring on disk.
//!
//! Until its first change, the keyring consists of `ca.crt`, `ca.key` and similar files, which the operator may supply.
//! After that it is stored in [`FILE`], and the PEM files are derived from it for other tools.

use super::{Key, Keyring, Kind, Slot};
use crate::PkiError;
use crate::describe::each;
use crate::files::{create_directory, read, write, write_changed};
use crate::issue::{authority, signing_key};
use orlop_record::{Record, RecordError};
use rcgen::KeyPair;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

pub(crate) const FILE: &str = "keyring.json";
/// The cluster's previous CAs.
const PAST: &str = "ca-past.crt";

impl Record for Keyring {
    const FORMAT: u32 = 1;
}

impl Keyring {
    /// Loads the keyring from a master's directory. Returns `None` if there is none.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn load(directory: &Path) -> Result<Option<Self>, PkiError> {
        match Self::of_file(directory)? {
            None if read(&directory.join("ca.key"))?.is_some() => {
                Self::first(directory, SystemTime::now()).map(Some)
            }
            known => Ok(known),
        }
    }

    pub(crate) fn load_or_create(directory: &Path, now: SystemTime) -> Result<Self, PkiError> {
        create_directory(directory)?;
        let Some(known) = Self::of_file(directory)? else { return Self::first(directory, now) };
        known.export(directory)?;
        Ok(known)
    }

    fn of_file(directory: &Path) -> Result<Option<Self>, PkiError> {
        Self::read_file(&directory.join(FILE)).map_err(|error| match error {
            RecordError::Damaged { path, line } => PkiError::Keyring { path, line },
            other => other.into(),
        })
    }

    fn first(directory: &Path, now: SystemTime) -> Result<Self, PkiError> {
        let alone = |signing| Slot { signing, next: None, former: Vec::new() };
        let slot =
            |kind: Kind| authority(directory, kind.name(), kind.common_name(), now).map(Key::of).map(alone);
        let (ca, masters_ca) = (slot(Kind::Ca)?, slot(Kind::MastersCa)?);
        let tokens = KeyPair::from_pem(&signing_key(directory)?)
            .map_err(|e| PkiError::Damaged { path: directory.join("sa.key"), why: e.to_string() })?;
        Ok(Self {
            lineage: ca.signing.id(),
            generation: 0,
            renewals: 0,
            revoked: Vec::new(),
            last_revocation: None,
            front_proxy_ca: slot(Kind::FrontProxyCa)?,
            // The token key has no expiry time of its own.
            token_key: alone(Key::for_tokens(&tokens, masters_ca.signing.until)),
            retired_token_keys: BTreeMap::new(),
            ca,
            masters_ca,
        })
    }

    pub(crate) fn save(&self, directory: &Path) -> Result<(), PkiError> {
        self.write_file(&directory.join(FILE))?;
        self.export(directory)
    }

    /// Writes the PEM files that are derived from the keyring.
    fn export(&self, directory: &Path) -> Result<(), PkiError> {
        for kind in Kind::ALL {
            let slot = self.slot(kind);
            let file = |name: &str, ending: &str| directory.join(format!("{name}.{ending}"));
            if kind == Kind::TokenKey {
                write_changed(
                    &file("sa", "pub"),
                    &slot.trusted().map(|key| &*key.certificate).collect::<String>(),
                )?;
                write_changed(&file("sa", "key"), &slot.signing.secret)?;
                continue;
            }
            write_changed(&file(kind.name(), "key"), &slot.signing.secret)?;
            // The certificate that matches the key comes first.
            let own = slot.signing.root.as_ref().map_or("", |_| &slot.signing.certificate);
            let text = format!("{own}{}", slot.bundle());
            if kind == Kind::Ca {
                write_authorities(directory, &text)?;
            } else {
                write_changed(&file(kind.name(), "crt"), &text)?;
            }
        }
        Ok(())
    }
}

/// Replaces `ca.crt` and records its previous contents.
pub(crate) fn write_authorities(directory: &Path, pem: &str) -> Result<(), PkiError> {
    let path = directory.join("ca.crt");
    let before = read(&path)?.unwrap_or_default();
    if before == pem {
        return Ok(());
    }
    let past = read(&directory.join(PAST))?.unwrap_or_default();
    let gone: String = each(&before).filter(|one| !pem.contains(one) && !past.contains(one)).collect();
    if !gone.is_empty() {
        write(&directory.join(PAST), &(past + &gone))?;
    }
    write(&path, pem)
}

/// Returns all current and previous CAs of this host's cluster as PEM, or `None` if the host is in no cluster. Use them
/// only to check whether a join token left on a command line belonged to this cluster. They must not be trusted.
#[must_use]
pub fn authorities_ever(directory: &Path) -> Option<String> {
    let text = |name| read(&directory.join(name)).ok().flatten();
    Some(format!("{}\n{}", text("ca.crt")?, text(PAST).unwrap_or_default()))
}
