//! The front-proxy client certificate, with which the API server authenticates to aggregated API servers on behalf of
//! users.

use super::issue::{Leaf, Renewal, leaf};
use super::tls::{Current, client};
use super::{Clients, Keyring, Kind, Pair, PkiError};
use rcgen::ExtendedKeyUsagePurpose;
use rustls::ClientConfig;
use rustls::client::ResolvesClientCert;
use std::sync::Arc;

/// The certificate's common name.
pub const FRONT_PROXY_CLIENT: &str = "front-proxy-client";

/// The API server's client identity for aggregated API servers. Clones always present the current certificate.
#[derive(Clone, Debug)]
pub struct FrontProxy {
    pub(super) ca: Arc<Clients>,
    pub(super) current: Arc<Current>,
}

/// Loads the certificate, and issues a new one if it is missing or expires soon.
pub(super) fn pair(round: Renewal<'_>, keyring: &Keyring) -> Result<Pair, PkiError> {
    let wanted = Leaf {
        authority: "front-proxy-ca",
        file: FRONT_PROXY_CLIENT,
        common_name: FRONT_PROXY_CLIENT,
        organization: "",
        usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
        names: Vec::new(),
        addresses: Vec::new(),
    };
    leaf(round, &keyring.slot(Kind::FrontProxyCa).signing, &wanted)
}

impl FrontProxy {
    /// Returns the verifier for the front-proxy CA.
    #[must_use]
    pub const fn ca(&self) -> &Arc<Clients> {
        &self.ca
    }

    /// Returns a resolver that presents the certificate.
    #[must_use]
    pub fn certificate(&self) -> Arc<dyn ResolvesClientCert> {
        self.current.clone()
    }

    /// Returns a TLS configuration that presents the certificate and does not verify the server.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn trusting_anyone(&self) -> Result<Arc<ClientConfig>, PkiError> {
        client(None, Some(self.current.clone()))
    }
}
