//! Certificates for clients of the store.

use super::files::{create_directory, read_pair, write};
use super::issue::{Leaf, Round, leaf};
use super::{Keyring, Kind, PkiError};
use rcgen::ExtendedKeyUsagePurpose;
use std::io::ErrorKind;
use std::path::Path;
use std::time::SystemTime;

/// What the groups begin with that give rights on the store's keys. They go round all authorization of the API, so
/// only who has the CA's key can give them.
pub const STORE_GROUP: &str = "orlop:store:";

/// Writes `ca.crt`, `client.crt` and `client.key` into `out`, for a user with `roles`. `directory` is a master's.
///
/// # Errors
/// [`PkiError`]; also where `out` has a certificate already.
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
    let round = Round { directory: out, now: SystemTime::now(), revoked: &keyring.revoked_ids(), anew: true };
    leaf(round, &ca.signing, &wanted)?;
    write(&out.join("ca.crt"), &ca.bundle())
}
