//! The keys of a worker node, which are generated locally and signed by the cluster.
//!
//! Private keys never leave the node. This module creates the CSRs but does not submit them.

use super::describe::is_signed_by;
use super::files::{create_directory, finish_replacement, read, read_replaceable_pair, replace_pair, write};
use super::issue::{covers, is_matching, key_and_request, self_signed};
use super::keyring::write_authorities;
use super::tls::{Current, certificates, client, server};
use super::{Clients, Description, Pair, PkiError, Trust, describe};
use arc_swap::ArcSwap;
use orlop_record::Record;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The last trust settings received from the masters.
const TRUST: &str = "trust.json";

impl Record for Trust {
    const FORMAT: u32 = 1;
}

/// `None` if it is missing or damaged: the node then requests another one.
fn read_pair(directory: &Path, name: &str) -> Result<Option<Pair>, PkiError> {
    Ok(read_replaceable_pair(directory, name)?.filter(is_matching))
}

/// The purpose of a node certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCertificate {
    /// The client certificate for the API server: `system:node:<name>` in `system:nodes`.
    Client,
    /// The serving certificate of the node agent.
    Serving,
}

impl NodeCertificate {
    const fn file(self) -> &'static str {
        match self {
            Self::Client => "node-client",
            Self::Serving => "node-serving",
        }
    }
}

/// A new key and its CSR.
pub struct NodeRequest {
    which: NodeCertificate,
    key: String,
    /// PKCS#10 as PEM.
    pub request: String,
}

/// The keys and certificates of one node, and the TLS configurations that use them.
#[derive(Debug)]
pub struct NodeKeys {
    directory: PathBuf,
    trust: ArcSwap<Trust>,
    clients: Arc<Clients>,
    client: Arc<Current>,
    serving: Arc<Current>,
}

impl NodeKeys {
    /// Initializes the keys in `directory` and trusts the PEM certificate `ca`.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn create(directory: &Path, ca: &str) -> Result<Self, PkiError> {
        create_directory(directory)?;
        write(&directory.join("ca.crt"), ca)?;
        Self::with(directory, ca)
    }

    /// Loads the existing keys. Returns `None` if no CA is known yet.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn open(directory: &Path) -> Result<Option<Self>, PkiError> {
        match read(&directory.join("ca.crt"))? {
            Some(ca) => Self::with(directory, &ca).map(Some),
            None => Ok(None),
        }
    }

    fn with(directory: &Path, ca: &str) -> Result<Self, PkiError> {
        let current = |which: NodeCertificate| {
            finish_replacement(directory, which.file())?;
            let pair = match read_pair(directory, which.file())? {
                Some(pair) => pair,
                // A placeholder until the cluster has signed a certificate. It is untrusted, so connections fail
                // cleanly.
                None => self_signed()?,
            };
            Current::new(&pair)
        };
        // If the file is damaged, the masters send the settings again.
        let mut trust = Trust::read_file_if_intact(&directory.join(TRUST))?.unwrap_or_default();
        if describe(ca).is_none() && describe(&trust.authorities).is_some() {
            write(&directory.join("ca.crt"), &trust.authorities)?;
        } else {
            ca.clone_into(&mut trust.authorities);
        }
        let clients = Arc::new(Clients::new(&trust.authorities)?);
        clients.set(trust.generation, &trust.authorities, &trust.revoked)?;
        Ok(Self {
            directory: directory.to_owned(),
            trust: ArcSwap::from_pointee(trust),
            clients,
            client: current(NodeCertificate::Client)?,
            serving: current(NodeCertificate::Serving)?,
        })
    }

    /// Returns the last trust settings received from the masters.
    #[must_use]
    pub fn trust(&self) -> Arc<Trust> {
        self.trust.load_full()
    }

    /// Applies and persists new trust settings from the masters.
    ///
    /// # Errors
    /// [`PkiError`]. The previous settings stay in effect.
    pub fn follow(&self, trust: Trust) -> Result<(), PkiError> {
        Clients::new(&trust.authorities)?;
        write_authorities(&self.directory, &trust.authorities)?;
        trust.write_file(&self.directory.join(TRUST))?;
        let trust = Arc::new(trust);
        self.trust.store(trust.clone());
        self.clients.set(trust.generation, &trust.authorities, &trust.revoked)
    }

    /// Describes the existing certificates, by file name.
    #[must_use]
    pub fn listing(&self) -> Vec<(&'static str, Description)> {
        let one = |which: NodeCertificate| {
            Some((which.file(), describe(&read_pair(&self.directory, which.file()).ok()??.certificate)?))
        };
        [NodeCertificate::Client, NodeCertificate::Serving].into_iter().filter_map(one).collect()
    }

    /// Returns whether a certificate must be renewed early: the signing CA changed, it is revoked, or a cluster-wide
    /// renewal was requested.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn is_outdated(&self, which: NodeCertificate) -> Result<bool, PkiError> {
        let (trust, Some(own)) = (self.trust.load(), read_pair(&self.directory, which.file())?) else {
            return Ok(false);
        };
        Ok(!trust.signing.is_empty() && !is_signed_by(&own.certificate, &trust.signing)
            || describe(&own.certificate).is_some_and(|own| trust.revoked.contains(&own.id))
            || super::files::renewals(&self.directory, which.file())? != trust.renewals)
    }

    /// Whether the serving certificate is valid for this name and these addresses.
    #[must_use]
    pub fn serves(&self, node: &str, addresses: &[IpAddr]) -> bool {
        read_pair(&self.directory, NodeCertificate::Serving.file()).is_ok_and(|pair| {
            pair.is_some_and(|pair| covers(&pair.certificate, &[node.to_owned()], addresses))
        })
    }

    /// Returns the authenticator for client certificates of the cluster CA.
    #[must_use]
    pub fn clients(&self) -> Arc<Clients> {
        self.clients.clone()
    }

    /// Generates a key and a CSR for the node named `node`.
    ///
    /// # Errors
    /// [`PkiError::Make`]
    pub fn request(
        which: NodeCertificate,
        node: &str,
        addresses: &[IpAddr],
    ) -> Result<NodeRequest, PkiError> {
        let (names, addresses) = match which {
            NodeCertificate::Client => (Vec::new(), &[][..]),
            NodeCertificate::Serving => (vec![node.to_owned()], addresses),
        };
        let (key, request) =
            key_and_request(&format!("system:node:{node}"), "system:nodes", names, addresses)?;
        Ok(NodeRequest { which, key, request })
    }

    /// Stores the PEM certificate that was signed for `request`. New connections present it.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn accept(&self, request: &NodeRequest, certificate: &str) -> Result<(), PkiError> {
        let pair = Pair { certificate: certificate.to_owned(), key: request.key.clone() };
        match request.which {
            NodeCertificate::Client => self.client.set(&pair)?,
            NodeCertificate::Serving => self.serving.set(&pair)?,
        }
        replace_pair(&self.directory, request.which.file(), &pair)?;
        super::files::note_renewals(&self.directory, request.which.file(), self.trust.load().renewals)
    }

    /// Returns whether the certificate has expired or is missing.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn is_expired(&self, which: NodeCertificate) -> Result<bool, PkiError> {
        let validity = self.validity(which)?;
        Ok(validity.is_none_or(|(_, until)| until <= SystemTime::now()))
    }

    /// Returns when the certificate should be renewed, or `None` if there is none yet. `spread` (0 to 1) selects a
    /// point between 70% and 90% of its lifetime, so that nodes do not all renew at once.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn due(&self, which: NodeCertificate, spread: f64) -> Result<Option<SystemTime>, PkiError> {
        let Some((from, until)) = self.validity(which)? else { return Ok(None) };
        let life = until.duration_since(from).unwrap_or_default();
        Ok(Some(from + life.mul_f64(0.7 + 0.2 * spread.clamp(0.0, 1.0))))
    }

    /// When the certificate becomes valid and when it expires; `None` if there is none.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn validity(&self, which: NodeCertificate) -> Result<Option<(SystemTime, SystemTime)>, PkiError> {
        let Some(pair) = read_pair(&self.directory, which.file())? else { return Ok(None) };
        let damaged = |why: &str| PkiError::Damaged {
            path: self.directory.join(format!("{}.crt", which.file())),
            why: why.to_owned(),
        };
        let all = certificates(&pair.certificate)?;
        let first: &CertificateDer<'_> =
            all.first().ok_or_else(|| damaged("the file contains no certificate"))?;
        let (_, parsed) = X509Certificate::from_der(first).map_err(|e| damaged(&e.to_string()))?;
        let time =
            |seconds: i64| UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        let valid = parsed.validity();
        Ok(Some((time(valid.not_before.timestamp()), time(valid.not_after.timestamp()))))
    }

    /// Returns the TLS configuration for connections to masters. Each new connection presents the current certificate.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, PkiError> {
        client(Some(&self.clients), Some(self.client.clone()))
    }

    /// Returns the TLS configuration of the node agent's listener.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, PkiError> {
        server(self.serving.clone(), self.clients.clone())
    }
}
