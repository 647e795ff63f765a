//! The certificates and keys of a cluster. They are created on first start, reused afterwards, and renewed long before
//! they expire, also while the server runs.
//!
//! Every copy of a certificate is valid until it expires, unless the [`Keyring`] revokes it or retires its CA.
#![forbid(unsafe_code)]

mod clients;
mod describe;
mod files;
mod front_proxy;
mod issue;
pub mod jwt;
mod keyring;
mod masters;
mod node;
mod server_trust;
mod sign;
mod store;
mod tls;
pub mod token;
mod trust;

pub use clients::{ClientIdentity, Clients, TrustStatus};
pub use describe::{Description, ID_LENGTH, describe, pinned, public_key_hash};
pub use front_proxy::{FRONT_PROXY_CLIENT, FrontProxy};
pub use issue::issued_at;
pub use keyring::{
    ChangeError, Former, InvalidCa, Key, Keyring, Kind, Revoked, Root, Slot, Trust, authorities_ever,
};
pub use masters::{MastersTls, shared_files, take_over};
pub use node::{NodeCertificate, NodeKeys, NodeRequest};
pub use server_trust::{InvalidBundle, ServerTrust};
pub use sign::{Authority, SignError, Signer, Violation};
pub use store::{STORE_GROUP, store_client};
pub use tls::{NodeTls, Serving, crypto_provider, mutual, trust_anyone, trusting};
pub use token::TokenIssuer;

use arc_swap::ArcSwap;
use issue::{Leaf, Renewal, leaf};
use rcgen::ExtendedKeyUsagePurpose;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use tls::Current;
use token::{TokenError, TokenKeys};

/// The user of a master's `admin.kubeconfig`.
const ADMIN: &str = "kubernetes-admin";
/// The user with which masters call nodes.
const KUBELET_CLIENT: &str = "kube-apiserver-kubelet-client";

/// Why the PKI cannot be used. Every variant requires action by the operator.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A file cannot be read or written.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// `read`, `write`, `create`.
        action: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A certificate without its key or a key without its certificate.
    #[error("{} has no matching certificate or key file; restore the missing file, or remove both to generate new ones", path.display())]
    Half {
        /// The file that exists.
        path: PathBuf,
    },
    /// A file does not contain the expected PEM data.
    #[error("{} is damaged: {why}; restore it, or remove the certificate and key to generate new ones", path.display())]
    Damaged {
        /// The file's path.
        path: PathBuf,
        /// The parser's message.
        why: String,
    },
    /// The keyring file is damaged.
    #[error("{} is damaged in line {line}; copy it from another master, or restore a backup", path.display())]
    Keyring {
        /// The file's path.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// A JSON file cannot be used.
    #[error(transparent)]
    Record(#[from] orlop_record::RecordError),
    /// A certificate could not be generated.
    #[error("failed to generate a certificate")]
    Make(#[source] rcgen::Error),
    /// The TLS library rejected a certificate or key.
    #[error("invalid TLS configuration")]
    Tls(#[source] rustls::Error),
    /// There is no valid CA to verify certificates with.
    #[error("invalid CA certificate")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
    /// The service account key is invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
}

/// A certificate and its key, as PEM.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub struct Pair {
    /// The certificate, followed by its intermediates.
    pub certificate: String,
    /// PKCS#8 key.
    pub key: String,
}

impl std::fmt::Debug for Pair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pair")
    }
}

/// The names and addresses in a master's certificates.
#[derive(Clone, Debug)]
pub struct Names {
    /// Name of this node.
    pub node_name: String,
    /// The addresses at which this host is reachable.
    pub addresses: Vec<IpAddr>,
    /// The address of `default/kubernetes`.
    pub service_ip: IpAddr,
    /// The cluster's DNS domain.
    pub cluster_domain: String,
    /// Further DNS names and IP addresses of the API server.
    pub aliases: Vec<String>,
}

/// The certificates of one master.
#[derive(Clone, Debug)]
pub struct Leaves {
    /// The API server's serving certificate.
    pub apiserver: Pair,
    /// `kubernetes-admin` in `system:masters`.
    pub admin: Pair,
    /// The API server's client certificate for nodes: `kube-apiserver-kubelet-client` in `system:masters`.
    pub kubelet_client: Pair,
    /// `system:node:<name>` in `system:nodes`.
    pub node_client: Pair,
    /// The node agent's serving certificate.
    pub node_serving: Pair,
    /// The API server's client certificate for aggregated API servers.
    front_proxy: Pair,
    /// The certificate for connections between masters.
    master: Pair,
}

/// All certificates and keys of a cluster, and the TLS settings that use them.
#[derive(Debug)]
pub struct Pki {
    directory: PathBuf,
    names: Names,
    /// The cluster CA.
    pub ca: Pair,
    /// The leaf certificates as of the last [`Pki::renew`].
    pub leaves: Leaves,
    front_proxy: FrontProxy,
    keyring: Keyring,
    signing: Arc<ArcSwap<Key>>,
    tokens: Arc<ArcSwap<TokenKeys>>,
    clients: Arc<Clients>,
    apiserver: Arc<Current>,
    node_serving: Arc<Current>,
    kubelet_client: Arc<Current>,
    /// Authenticates other masters.
    masters: Clients,
    master: Arc<Current>,
}

impl Pki {
    /// Loads the directory, and issues the certificates that are missing or expire soon.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn load_or_create(directory: &Path, names: &Names) -> Result<Self, PkiError> {
        Self::at(directory, names, SystemTime::now())
    }

    fn at(directory: &Path, names: &Names, now: SystemTime) -> Result<Self, PkiError> {
        let keyring = Keyring::load_or_create(directory, now)?;
        let leaves = Leaves::at(directory, &keyring, names, now)?;
        let knows = |kind| Clients::new(&keyring.slot(kind).bundle());
        let signing = keyring.slot(Kind::Ca).signing.clone();
        let pki = Self {
            directory: directory.to_owned(),
            names: names.clone(),
            front_proxy: FrontProxy {
                ca: Arc::new(knows(Kind::FrontProxyCa)?),
                current: Current::new(&leaves.front_proxy)?,
            },
            tokens: Arc::new(ArcSwap::from_pointee(TokenKeys::of(&keyring)?)),
            clients: Arc::new(knows(Kind::Ca)?),
            apiserver: Current::new(&leaves.apiserver)?,
            node_serving: Current::new(&leaves.node_serving)?,
            kubelet_client: Current::new(&leaves.kubelet_client)?,
            master: Current::new(&leaves.master)?,
            masters: knows(Kind::MastersCa)?,
            ca: signing.pair(),
            signing: Arc::new(ArcSwap::from_pointee(signing)),
            leaves,
            keyring,
        };
        pki.trust()?;
        Ok(pki)
    }

    /// Updates all verifiers from the keyring.
    fn trust(&self) -> Result<(), PkiError> {
        let (keyring, revoked) = (&self.keyring, self.keyring.revoked_ids());
        let all = [
            (Kind::MastersCa, &self.masters),
            (Kind::FrontProxyCa, &self.front_proxy.ca),
            (Kind::Ca, &self.clients),
        ];
        all.into_iter()
            .try_for_each(|(kind, it)| it.set(keyring.generation, &keyring.slot(kind).bundle(), &revoked))
    }

    /// Returns the keys that all masters share.
    #[must_use]
    pub const fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Switches to another generation of the keyring and persists it.
    ///
    /// # Errors
    /// [`PkiError`]. The call can be retried.
    pub fn adopt(&mut self, keyring: Keyring, now: SystemTime) -> Result<(), PkiError> {
        let tokens = TokenKeys::of(&keyring)?;
        keyring.save(&self.directory)?;
        // Install the new certificates before the old ones lose their trust.
        self.show(Leaves::at(&self.directory, &keyring, &self.names, now)?)?;
        self.tokens.store(Arc::new(tokens));
        self.ca = keyring.slot(Kind::Ca).signing.pair();
        self.signing.store(Arc::new(keyring.slot(Kind::Ca).signing.clone()));
        self.keyring = keyring;
        self.trust()
    }

    /// Renews the certificates that expire soon, and returns whether there were any. Every TLS configuration from this
    /// PKI uses them for new connections.
    ///
    /// # Errors
    /// [`PkiError`]. The old certificates stay in use.
    pub fn renew(&mut self, now: SystemTime) -> Result<bool, PkiError> {
        let leaves = Leaves::at(&self.directory, &self.keyring, &self.names, now)?;
        let is_new = leaves.certificates() != self.leaves.certificates();
        self.show(leaves)?;
        Ok(is_new)
    }

    fn show(&mut self, leaves: Leaves) -> Result<(), PkiError> {
        self.master.set(&leaves.master)?;
        self.front_proxy.current.set(&leaves.front_proxy)?;
        self.apiserver.set(&leaves.apiserver)?;
        self.node_serving.set(&leaves.node_serving)?;
        self.kubelet_client.set(&leaves.kubelet_client)?;
        self.leaves = leaves;
        Ok(())
    }

    /// Describes this master's certificates, by file name.
    #[must_use]
    pub fn listing(&self) -> Vec<(&'static str, Description)> {
        self.leaves
            .certificates()
            .into_iter()
            .filter_map(|(name, pem)| Some((name, describe(pem)?)))
            .collect()
    }

    /// Returns the issuer of service account tokens.
    ///
    /// # Errors
    /// [`PkiError::Token`]
    pub fn token_issuer(&self, issuer: &str, audiences: &[String]) -> Result<TokenIssuer, PkiError> {
        Ok(TokenIssuer::new(issuer, audiences, self.tokens.clone()))
    }

    /// Returns the authenticator for client certificates of the cluster CA.
    #[must_use]
    pub fn clients(&self) -> Arc<Clients> {
        self.clients.clone()
    }

    /// Returns the API server's client identity for aggregated API servers.
    #[must_use]
    pub fn front_proxy(&self) -> FrontProxy {
        self.front_proxy.clone()
    }

    /// Returns the TLS configuration of the API server's listener, for HTTP/2 and HTTP/1.1. It requests a client
    /// certificate; see [`Clients`].
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn server_config(&self) -> Result<Arc<rustls::ServerConfig>, PkiError> {
        tls::server(self.apiserver.clone(), self.clients.clone())
    }

    /// Like [`Self::server_config`], for the node agent's listener.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn node_server_config(&self) -> Result<Arc<rustls::ServerConfig>, PkiError> {
        tls::server(self.node_serving.clone(), self.clients.clone())
    }

    /// Returns the TLS configuration with which the API server connects to nodes. `authority` is the PEM CA of the
    /// agents on other nodes; see [`NodeTls`].
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn node_tls(&self, authority: Option<&str>) -> Result<NodeTls, PkiError> {
        NodeTls::new(&self.kubelet_client, &self.names.node_name, &self.clients, authority)
    }

    /// Writes an admin kubeconfig for `server` (`https://host:port`) with mode 0600, unless the file already has these
    /// contents.
    ///
    /// # Errors
    /// [`PkiError::Io`]
    pub fn write_kubeconfig(&self, path: &Path, server: &str) -> Result<(), PkiError> {
        files::write_changed(
            path,
            &kubeconfig(server, &self.clients.ca(), "kubernetes-admin", &self.leaves.admin),
        )
    }
}

impl Leaves {
    fn at(directory: &Path, keyring: &Keyring, names: &Names, now: SystemTime) -> Result<Self, PkiError> {
        let force = files::renewals(directory, "master")? != keyring.renewals;
        let round = Renewal { directory, now, revoked: &keyring.revoked_ids(), force };
        let node = names.node_name.as_str();
        let node_user = format!("system:node:{node}");
        let mut serving: Vec<String> = [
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
        let mut serving_addresses = addresses.clone();
        for alias in &names.aliases {
            match alias.parse() {
                Ok(address) => serving_addresses.push(address),
                Err(_) => serving.push(alias.clone()),
            }
        }
        let leaf = |one: Leaf<'_>| leaf(round, &keyring.slot(Kind::Ca).signing, &one);
        let user = |file, common_name, organization| Leaf {
            authority: "ca",
            file,
            common_name,
            organization,
            usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
            names: Vec::new(),
            addresses: Vec::new(),
        };
        let leaves = Self {
            front_proxy: front_proxy::pair(round, keyring)?,
            master: masters::pair(round, keyring, node)?,
            apiserver: leaf(Leaf {
                authority: "ca",
                file: "apiserver",
                common_name: "kube-apiserver",
                organization: "",
                usages: vec![ExtendedKeyUsagePurpose::ServerAuth],
                names: serving,
                addresses: serving_addresses,
            })?,
            admin: leaf(user("admin", ADMIN, "system:masters"))?,
            kubelet_client: leaf(user("apiserver-kubelet-client", KUBELET_CLIENT, "system:masters"))?,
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
        };
        files::note_renewals(directory, "master", keyring.renewals)?;
        Ok(leaves)
    }

    fn certificates(&self) -> [(&'static str, &str); 7] {
        [
            ("apiserver", &self.apiserver),
            ("admin", &self.admin),
            ("apiserver-kubelet-client", &self.kubelet_client),
            ("node-client", &self.node_client),
            ("node-serving", &self.node_serving),
            (FRONT_PROXY_CLIENT, &self.front_proxy),
            ("master", &self.master),
        ]
        .map(|(name, pair)| (name, pair.certificate.as_str()))
    }
}

/// Renders a kubeconfig with embedded certificates.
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

/// The key in `kube-public/cluster-info` that holds the generation of the [`Keyring`] after its first change.
pub const GENERATION: &str = "keyring-generation";

/// Renders the public kubeconfig, without a user, for the ConfigMap `kube-public/cluster-info`.
#[must_use]
pub fn cluster_info(server: &str, ca: &str) -> String {
    use base64::Engine;
    let ca = base64::engine::general_purpose::STANDARD.encode(ca);
    format!(
        "apiVersion: v1\nkind: Config\nclusters:\n- name: \"\"\n  cluster:\n    server: {server}\n    \
         certificate-authority-data: {ca}\n"
    )
}

#[cfg(test)]
mod tests;
