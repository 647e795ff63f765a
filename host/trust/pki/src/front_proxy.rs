//! The certificate by which servers that extend the API believe this one for whom it asks.

use super::issue::{Leaf, Round, leaf};
use super::tls::{Current, client};
use super::{Clients, Keyring, Kind, Pair, PkiError};
use rcgen::ExtendedKeyUsagePurpose;
use rustls::ClientConfig;
use rustls::client::ResolvesClientCert;
use std::sync::Arc;

/// Whom the certificate names.
pub const FRONT_PROXY_CLIENT: &str = "front-proxy-client";

/// What the API server shows to servers that extend the API. Clones show the certificate that is current.
#[derive(Clone, Debug)]
pub struct FrontProxy {
    pub(super) ca: Arc<Clients>,
    pub(super) current: Arc<Current>,
}

/// The certificate, made where it is missing or ends before long.
pub(super) fn pair(round: Round<'_>, keyring: &Keyring) -> Result<Pair, PkiError> {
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
    /// Knows the CA of the certificate.
    #[must_use]
    pub const fn ca(&self) -> &Arc<Clients> {
        &self.ca
    }

    /// Shows the certificate.
    #[must_use]
    pub fn certificate(&self) -> Arc<dyn ResolvesClientCert> {
        self.current.clone()
    }

    /// TLS settings that show the certificate to whoever answers.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn trusting_anyone(&self) -> Result<Arc<ClientConfig>, PkiError> {
        client(None, Some(self.current.clone()))
    }
}
