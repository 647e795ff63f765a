//! Certificates for clients of the store.

use super::files::{create_directory, read_pair, write};
use super::issue::{Leaf, Renewal, leaf};
use super::{Keyring, Kind, PkiError};
use rcgen::ExtendedKeyUsagePurpose;
use std::io::ErrorKind;
use std::path::Path;
use std::time::SystemTime;

/// The prefix of the groups that grant permissions on the store's keys. They bypass all API authorization, so only a
/// holder of the CA key can grant them.
pub const STORE_GROUP: &str = "orlop:store:";

/// Writes `ca.crt`, `client.crt` and `client.key` into `out` for a user with `roles`. `directory` is a master's PKI
/// directory.
///
/// # Errors
/// [`PkiError`], also if `out` already contains a certificate.
pub fn store_client(directory: &Path, out: &Path, user: &str, roles: &str) -> Result<(), PkiError> {
    let refused = |action, path, kind: ErrorKind| PkiError::Io { action, path, source: kind.into() };
    let keyring = Keyring::load(directory)?
        .ok_or_else(|| refused("read", directory.join("ca.key"), ErrorKind::NotFound))?;
    if !out.exists() {
        create_directory(out)?;
    }
    if read_pair(out, "client")?.is_some() {
        return Err(refused("create", out.join("client.crt"), ErrorKind::AlreadyExists));
    }
    let wanted = Leaf {
        authority: "ca",
        file: "client",
        common_name: user,
        organization: &format!("{STORE_GROUP}{roles}"),
        usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
        names: Vec::new(),
        addresses: Vec::new(),
    };
    let ca = keyring.slot(Kind::Ca);
    let round =
        Renewal { directory: out, now: SystemTime::now(), revoked: &keyring.revoked_ids(), force: true };
    leaf(round, &ca.signing, &wanted)?;
    write(&out.join("ca.crt"), &ca.bundle())
}
