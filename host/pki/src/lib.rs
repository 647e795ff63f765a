//! Certificates and keys of a cluster: made on first start, used again afterwards, made anew long
//! before they end, also while the server runs.
//!
//! The CA and its key stay: what it has signed is good until its own end, wherever it was copied to.
#![forbid(unsafe_code)]

mod clients;
mod files;
mod front_proxy;
mod issue;
mod masters;
mod node;
mod sign;
mod store;
mod tls;
pub mod token;

pub use clients::{Clients, Shown};
pub use front_proxy::{FRONT_PROXY_CLIENT, FrontProxy};
pub use masters::{MastersTls, shared_files, take_over};
pub use node::{NodeCertificate, NodeKeys, NodeRequest};
pub use sign::{Authority, SignError, Signer};
pub use store::{STORE_GROUP, store_client};
pub use tls::{NodeTls, mutual, trust_anyone, trusting};
pub use token::TokenIssuer;

use issue::{Leaf, authority, leaf};
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use tls::Current;
use token::TokenError;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Why the PKI cannot be used. The operator must act on all of them.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A file cannot be read or written.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// `read`, `write`, `create`.
        action: &'static str,
        /// Which file.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// A certificate without its key or a key without its certificate.
    #[error("{} is there without its other half; restore it, or remove both to have new ones made", path.display())]
    Half {
        /// The half that is there.
        path: PathBuf,
    },
    /// A file is no PEM of the kind that it should be.
    #[error("{} is damaged: {why}; restore it, or remove certificate and key to have new ones made", path.display())]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// A certificate could not be made.
    #[error("a certificate could not be made")]
    Make(#[source] rcgen::Error),
    /// The TLS library refused the material.
    #[error("the TLS settings are not usable")]
    Tls(#[source] rustls::Error),
    /// There is no CA whose certificates could be checked.
    #[error("the CA is not usable")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
    /// The service-account key is not usable.
    #[error(transparent)]
    Token(#[from] TokenError),
}

/// A certificate and its key, as PEM.
#[derive(Clone)]
pub struct Pair {
    /// Certificate.
    pub certificate: String,
    /// PKCS#8 key.
    pub key: String,
}

impl std::fmt::Debug for Pair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pair")
    }
}

/// Whom the certificates name.
#[derive(Clone, Debug)]
pub struct Names {
    /// Name of this node.
    pub node_name: String,
    /// Addresses under which this host is reached.
    pub addresses: Vec<IpAddr>,
    /// The address of `default/kubernetes`.
    pub service_ip: IpAddr,
    /// The domain of Services.
    pub cluster_domain: String,
}

/// The certificates that the CA signs.
#[derive(Clone, Debug)]
pub struct Leaves {
    /// The API server's serving certificate.
    pub apiserver: Pair,
    /// `kubernetes-admin` in `system:masters`.
    pub admin: Pair,
    /// What the API server shows to nodes: `kube-apiserver-kubelet-client` in `system:masters`.
    pub kubelet_client: Pair,
    /// `system:node:<name>` in `system:nodes`.
    pub node_client: Pair,
    /// The node agent's serving certificate.
    pub node_serving: Pair,
}

/// All certificates and keys of a cluster, and the TLS settings that use them.
#[derive(Debug)]
pub struct Pki {
    folder: PathBuf,
    names: Names,
    /// The CA that signs all others.
    pub ca: Pair,
    /// What it has signed, as of the last [`Pki::renew`].
    pub leaves: Leaves,
    front_proxy: FrontProxy,
    /// Private key that signs service-account tokens, PKCS#8 PEM.
    service_account_key: String,
    clients: Arc<Clients>,
    apiserver: Arc<Current>,
    node_serving: Arc<Current>,
    kubelet_client: Arc<Current>,
    /// Signs masters for one another.
    masters_ca: String,
    master: Arc<Current>,
}

impl Pki {
    /// Reads the folder and makes what is missing or ends before long.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn load_or_create(folder: &Path, names: &Names) -> Result<Self, PkiError> {
        Self::at(folder, names, SystemTime::now())
    }

    fn at(folder: &Path, names: &Names, now: SystemTime) -> Result<Self, PkiError> {
        files::create_folder(folder)?;
        let ca = authority(folder, "ca", "kubernetes", now)?;
        let leaves = Leaves::at(folder, &ca, names, now)?;
        let masters = masters::pair(folder, &names.node_name, now)?;
        Ok(Self {
            folder: folder.to_owned(),
            names: names.clone(),
            front_proxy: FrontProxy::at(folder, now)?,
            service_account_key: issue::signing_key(folder)?,
            clients: Arc::new(Clients::new(&ca.certificate)?),
            apiserver: Current::new(&leaves.apiserver)?,
            node_serving: Current::new(&leaves.node_serving)?,
            kubelet_client: Current::new(&leaves.kubelet_client)?,
            master: masters.current()?,
            masters_ca: masters.ca.certificate,
            ca,
            leaves,
        })
    }

    /// Makes anew what ends before long. Every TLS setting that this PKI gave out uses the new
    /// certificates for new connections. Returns whether there are any.
    ///
    /// # Errors
    /// [`PkiError`]; the old certificates stay in use.
    pub fn renew(&mut self, now: SystemTime) -> Result<bool, PkiError> {
        let leaves = Leaves::at(&self.folder, &self.ca, &self.names, now)?;
        self.master.set(&masters::pair(&self.folder, &self.names.node_name, now)?.own)?;
        self.front_proxy.renew(&self.folder, now)?;
        if leaves.certificates() == self.leaves.certificates() {
            return Ok(false);
        }
        self.apiserver.set(&leaves.apiserver)?;
        self.node_serving.set(&leaves.node_serving)?;
        self.kubelet_client.set(&leaves.kubelet_client)?;
        self.leaves = leaves;
        Ok(true)
    }

    /// The issuer of service-account tokens.
    ///
    /// # Errors
    /// [`PkiError::Damaged`]
    pub fn token_issuer(&self, issuer: &str, audiences: &[String]) -> Result<TokenIssuer, PkiError> {
        let path = self.folder.join("sa.key");
        let key = KeyPair::from_pem(&self.service_account_key)
            .map_err(|e| PkiError::Damaged { path, why: e.to_string() })?;
        Ok(TokenIssuer::new(issuer, audiences, &self.service_account_key, key.public_key_raw())?)
    }

    /// Knows who shows a certificate of this CA.
    #[must_use]
    pub fn clients(&self) -> Arc<Clients> {
        self.clients.clone()
    }

    /// What the API server shows to servers that extend the API.
    #[must_use]
    pub fn front_proxy(&self) -> FrontProxy {
        self.front_proxy.clone()
    }

    /// TLS settings of the API server's listener: HTTP/2 and HTTP/1.1. Clients are asked for a
    /// certificate; see [`Clients`].
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn server_config(&self) -> Result<Arc<rustls::ServerConfig>, PkiError> {
        tls::server(self.apiserver.clone(), self.clients.clone())
    }

    /// The same for the node's listener.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn node_server_config(&self) -> Result<Arc<rustls::ServerConfig>, PkiError> {
        tls::server(self.node_serving.clone(), self.clients.clone())
    }

    /// TLS settings with which the API server calls nodes. `authority` is the CA of agents on other
    /// nodes, as PEM; see [`NodeTls`].
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn node_tls(&self, authority: Option<&str>) -> Result<NodeTls, PkiError> {
        NodeTls::new(&self.kubelet_client, &self.names.node_name, &self.ca.certificate, authority)
    }

    /// Writes an admin kubeconfig for `server` (`https://host:port`), mode 0600, where it is not there yet.
    ///
    /// # Errors
    /// [`PkiError::Io`]
    pub fn write_kubeconfig(&self, path: &Path, server: &str) -> Result<(), PkiError> {
        let text = kubeconfig(server, &self.ca.certificate, "kubernetes-admin", &self.leaves.admin);
        if std::fs::read_to_string(path).is_ok_and(|old| old == text) {
            return Ok(());
        }
        files::write(path, &text)
    }
}

impl Leaves {
    fn at(folder: &Path, ca: &Pair, names: &Names, now: SystemTime) -> Result<Self, PkiError> {
        let node = names.node_name.as_str();
        let node_user = format!("system:node:{node}");
        let serving: Vec<String> = [
            node,
            "localhost",
            "kubernetes",
            "kubernetes.default",
            "kubernetes.default.svc",
            &format!("kubernetes.default.svc.{}", names.cluster_domain),
        ]
        .map(str::to_owned)
        .to_vec();
        let mut addresses = vec![IpAddr::from([127, 0, 0, 1])];
        for ip in names.addresses.iter().chain([&names.service_ip]) {
            if !addresses.contains(ip) {
                addresses.push(*ip);
            }
        }
        let leaf = |one: Leaf<'_>| leaf(folder, ca, &one, now);
        let user = |file, common_name, organization| Leaf {
            authority: "ca",
            file,
            common_name,
            organization,
            usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
            names: Vec::new(),
            addresses: Vec::new(),
        };
        Ok(Self {
            apiserver: leaf(Leaf {
                authority: "ca",
                file: "apiserver",
                common_name: "kube-apiserver",
                organization: "",
                usages: vec![ExtendedKeyUsagePurpose::ServerAuth],
                names: serving,
                addresses: addresses.clone(),
            })?,
            admin: leaf(user("admin", "kubernetes-admin", "system:masters"))?,
            kubelet_client: leaf(user(
                "apiserver-kubelet-client",
                "kube-apiserver-kubelet-client",
                "system:masters",
            ))?,
            node_client: leaf(user("node-client", &node_user, "system:nodes"))?,
            node_serving: leaf(Leaf {
                authority: "ca",
                file: "node-serving",
                common_name: &node_user,
                organization: "system:nodes",
                usages: vec![ExtendedKeyUsagePurpose::ServerAuth],
                names: vec![node.to_owned(), "localhost".to_owned()],
                addresses,
            })?,
        })
    }

    fn certificates(&self) -> [&str; 5] {
        [&self.apiserver, &self.admin, &self.kubelet_client, &self.node_client, &self.node_serving]
            .map(|pair| pair.certificate.as_str())
    }
}

/// A kubeconfig with embedded certificates.
#[must_use]
pub fn kubeconfig(server: &str, ca: &str, user: &str, pair: &Pair) -> String {
    use base64::Engine;
    let b64 = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
    format!(
        "apiVersion: v1\nkind: Config\nclusters:\n- name: orlop\n  cluster:\n    server: {server}\n    \
         certificate-authority-data: {}\nusers:\n- name: {user}\n  user:\n    client-certificate-data: {}\n    \
         client-key-data: {}\ncontexts:\n- name: {user}@orlop\n  context:\n    cluster: orlop\n    user: {user}\n\
         current-context: {user}@orlop\n",
        b64(ca),
        b64(&pair.certificate),
        b64(&pair.key)
    )
}

/// What everybody may know of a cluster, in the ConfigMap `kube-public/cluster-info`: a kubeconfig without a user.
#[must_use]
pub fn cluster_info(server: &str, ca: &str) -> String {
    use base64::Engine;
    let ca = base64::engine::general_purpose::STANDARD.encode(ca);
    format!(
        "apiVersion: v1\nkind: Config\nclusters:\n- name: \"\"\n  cluster:\n    server: {server}\n    \
         certificate-authority-data: {ca}\n"
    )
}

/// SHA-256 of the public key of a certificate (PEM), in hexadecimal digits, as `kubeadm` names CAs. `None` where it is no
/// certificate.
#[must_use]
pub fn public_key_hash(certificate: &str) -> Option<String> {
    let all = tls::certificates(certificate).ok()?;
    let (_, parsed) = X509Certificate::from_der(all.first()?).ok()?;
    Some(hex::encode(Sha256::digest(parsed.public_key().raw)))
}

#[cfg(test)]
mod tests;
