//! The keys of a node that is no master: made here, signed by the cluster.
//!
//! The node keeps its keys to itself and asks for certificates; who asks for them and how is not known here.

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

/// What the masters said last.
const TRUST: &str = "trust.json";

impl Record for Trust {
    const FORMAT: u32 = 1;
}

/// `None` if it is missing or damaged: the node then requests another one.
fn read_pair(directory: &Path, name: &str) -> Result<Option<Pair>, PkiError> {
    Ok(read_replaceable_pair(directory, name)?.filter(is_matching))
}

/// Which of a node's certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCertificate {
    /// What it shows to masters: `system:node:<name>` in `system:nodes`.
    Client,
    /// What it shows to who calls it.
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

/// A new key and the request for its certificate.
pub struct NodeRequest {
    which: NodeCertificate,
    key: String,
    /// PKCS#10 as PEM.
    pub request: String,
}

/// The keys and certificates of one node, and the TLS settings that use them.
#[derive(Debug)]
pub struct NodeKeys {
    directory: PathBuf,
    trust: ArcSwap<Trust>,
    clients: Arc<Clients>,
    client: Arc<Current>,
    serving: Arc<Current>,
}

impl NodeKeys {
    /// Keeps the keys in `directory`, and trusts the CA (PEM) from now on.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn create(directory: &Path, ca: &str) -> Result<Self, PkiError> {
        create_directory(directory)?;
        write(&directory.join("ca.crt"), ca)?;
        Self::with(directory, ca)
    }

    /// The keys that are there; `None` where no CA is known yet.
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
                // Until the cluster has signed: nobody trusts it, but connections fail as they should.
                None => self_signed()?,
            };
            Current::new(&pair)
        };
        // The masters tell it again where it is damaged.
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

    /// What the masters said last.
    #[must_use]
    pub fn trust(&self) -> Arc<Trust> {
        self.trust.load_full()
    }

    /// Trusts as the masters say from now on, also after a start.
    ///
    /// # Errors
    /// [`PkiError`]; all stays as it was.
    pub fn follow(&self, trust: Trust) -> Result<(), PkiError> {
        Clients::new(&trust.authorities)?;
        write_authorities(&self.directory, &trust.authorities)?;
        trust.write_file(&self.directory.join(TRUST))?;
        let trust = Arc::new(trust);
        self.trust.store(trust.clone());
        self.clients.set(trust.generation, &trust.authorities, &trust.revoked)
    }

    /// The certificates that there are, by the names of their files.
    #[must_use]
    pub fn listing(&self) -> Vec<(&'static str, Description)> {
        let one = |which: NodeCertificate| {
            Some((which.file(), describe(&read_pair(&self.directory, which.file()).ok()??.certificate)?))
        };
        [NodeCertificate::Client, NodeCertificate::Serving].into_iter().filter_map(one).collect()
    }

    /// Whether a certificate is to be replaced before its time: another CA signs, it is revoked, or all were told to.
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

    /// Knows who shows a certificate of this CA.
    #[must_use]
    pub fn clients(&self) -> Arc<Clients> {
        self.clients.clone()
    }

    /// A new key and a request for its certificate, for the node called `node`.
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

    /// Keeps the certificate (PEM) that was signed for `request`; new connections show it.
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

    /// Whether the certificate has ended, or there is none.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn is_expired(&self, which: NodeCertificate) -> Result<bool, PkiError> {
        let validity = self.validity(which)?;
        Ok(validity.is_none_or(|(_, until)| until <= SystemTime::now()))
    }

    /// When the certificate should be asked for anew: after seven to nine tenths of its life, as `spread` (0 to 1)
    /// says, so that not all nodes come at once. `None` where there is none yet.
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
        let first: &CertificateDer<'_> = all.first().ok_or_else(|| damaged("it is empty"))?;
        let (_, parsed) = X509Certificate::from_der(first).map_err(|e| damaged(&e.to_string()))?;
        let time =
            |seconds: i64| UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        let valid = parsed.validity();
        Ok(Some((time(valid.not_before.timestamp()), time(valid.not_after.timestamp()))))
    }

    /// TLS settings for calls to masters; every new connection shows the certificate of that time.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, PkiError> {
        client(Some(&self.clients), Some(self.client.clone()))
    }

    /// TLS settings of the node's listener.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, PkiError> {
        server(self.serving.clone(), self.clients.clone())
    }
}
