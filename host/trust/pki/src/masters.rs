//! Trust between masters: a CA of its own, whose certificates no one else has, and what a new master takes over.
//!
//! The cluster's CA signs for nodes and people, too, so that its word is not enough among those who keep the store.

use super::files::{read, write};
use super::issue::{Leaf, Round, leaf};
use super::{Keyring, Kind, Pair, Pki, PkiError, keyring, tls};
use rcgen::ExtendedKeyUsagePurpose;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// What every master's certificate for its peers is for.
const NAME: &str = "master.orlop.internal";
/// Files that all masters of a cluster share, in the order in which they are written: a certificate after its key.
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

/// TLS between masters. Both sides show a certificate of the masters' CA.
#[derive(Clone, Debug)]
pub struct MastersTls {
    /// For the listener.
    pub server: Arc<ServerConfig>,
    /// For calls.
    pub client: Arc<ClientConfig>,
    /// The name that every master's certificate has.
    pub server_name: ServerName<'static>,
}

/// This master's certificate.
pub(super) fn pair(round: Round<'_>, keyring: &Keyring, node: &str) -> Result<Pair, PkiError> {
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
    /// TLS settings between masters.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn masters_tls(&self) -> Result<MastersTls, PkiError> {
        let mut server = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(PkiError::Tls)?
            .with_client_cert_verifier(self.masters.strict())
            .with_cert_resolver(self.master.clone());
        // A session that is resumed would stand for a certificate that may count no more.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        let client = tls::client(Some(&self.masters), Some(self.master.clone()))?;
        let server_name = ServerName::try_from(NAME)
            .map_err(|e| PkiError::Damaged { path: self.directory.join("master.crt"), why: e.to_string() })?;
        Ok(MastersTls { server: Arc::new(server), client, server_name })
    }
}

/// The keys that a new master takes over from this folder, by file name. Whoever has them is the cluster.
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
    /// Secrets that masters alone have. The first is known to all of them; a rotation waits until the next is, too.
    pub fn masters_secrets(&self) -> impl Iterator<Item = &str> {
        self.slot(Kind::MastersCa).trusted().map(|key| key.secret.as_str()).filter(|key| !key.is_empty())
    }
}

/// Puts what [`shared_files`] gave into the folder of a new master; other names are left out.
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
