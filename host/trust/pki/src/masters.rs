//! Mutual TLS between masters, with a dedicated CA, and the keys that a new master receives.
//!
//! The cluster CA also signs for nodes and users, so it is not sufficient to authenticate members of the store.

use super::files::{read, write};
use super::issue::{Leaf, Renewal, leaf};
use super::{Keyring, Kind, Pair, Pki, PkiError, keyring, tls};
use rcgen::ExtendedKeyUsagePurpose;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The DNS name in every master's peer certificate.
const NAME: &str = "master.orlop.internal";
/// The files that all masters of a cluster share, in the order in which they are written: each certificate after its
/// key.
const SHARED: [&str; 9] = [
    keyring::FILE,
    "ca.key",
    "ca.crt",
    "front-proxy-ca.key",
    "front-proxy-ca.crt",
    "masters-ca.key",
    "masters-ca.crt",
    "sa.pub",
    "sa.key",
];

/// The TLS configuration between masters. Both sides present a certificate of the masters' CA.
#[derive(Clone, Debug)]
pub struct MastersTls {
    /// For the listener.
    pub server: Arc<ServerConfig>,
    /// For outgoing connections.
    pub client: Arc<ClientConfig>,
    /// The name that every master's certificate has.
    pub server_name: ServerName<'static>,
}

/// Loads or issues this master's peer certificate.
pub(super) fn pair(round: Renewal<'_>, keyring: &Keyring, node: &str) -> Result<Pair, PkiError> {
    let wanted = Leaf {
        authority: "masters-ca",
        file: "master",
        common_name: node,
        organization: "",
        usages: vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        names: vec![NAME.to_owned()],
        addresses: Vec::new(),
    };
    leaf(round, &keyring.slot(Kind::MastersCa).signing, &wanted)
}

impl Pki {
    /// Returns the TLS configuration between masters.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn masters_tls(&self) -> Result<MastersTls, PkiError> {
        let mut server = ServerConfig::builder_with_provider(Arc::new(crate::crypto_provider()))
            .with_safe_default_protocol_versions()
            .map_err(PkiError::Tls)?
            .with_client_cert_verifier(self.masters.strict())
            .with_cert_resolver(self.master.clone());
        // A resumed session would bypass verification of a certificate that may have been revoked.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        let client = tls::client(Some(&self.masters), Some(self.master.clone()))?;
        let server_name = ServerName::try_from(NAME)
            .map_err(|e| PkiError::Damaged { path: self.directory.join("master.crt"), why: e.to_string() })?;
        Ok(MastersTls { server: Arc::new(server), client, server_name })
    }
}

/// Reads the keys that a new master needs from this directory, by file name. They give full control of the cluster.
///
/// # Errors
/// [`PkiError`]
pub fn shared_files(directory: &Path) -> Result<BTreeMap<String, String>, PkiError> {
    let mut files = BTreeMap::new();
    for name in SHARED {
        if let Some(text) = read(&directory.join(name))? {
            files.insert(name.to_owned(), text);
        }
    }
    Ok(files)
}

impl Keyring {
    /// Returns secrets that only masters have. All masters know the first one, and a rotation waits until all know the
    /// next one.
    pub fn masters_secrets(&self) -> impl Iterator<Item = &str> {
        self.slot(Kind::MastersCa).trusted().map(|key| key.secret.as_str()).filter(|key| !key.is_empty())
    }
}

/// Writes the result of [`shared_files`] into the directory of a new master. Other file names are ignored.
///
/// # Errors
/// [`PkiError::Io`]
pub fn take_over(directory: &Path, files: &BTreeMap<String, String>) -> Result<(), PkiError> {
    super::files::create_directory(directory)?;
    for name in SHARED {
        if let Some(text) = files.get(name) {
            write(&directory.join(name), text)?;
        }
    }
    Ok(())
}
