//! The serving certificate. The replicas share a CA in a Secret, and each issues its own certificate in memory.

mod authorities;

use crate::installation::{Endpoint, Installation, NAME};
use crate::secret;
use crate::webhook::notify_changes;
use authorities::Authorities;
use jiff::Timestamp;
use orlop_apimachinery::{ErrorChain, Reason};
use orlop_client::{ApiClient, ApiError};
use orlop_pki::{Pair, PkiError, Serving};
use orlop_types::resources::SECRETS;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The name of the Secret with the CA.
pub const SECRET: &str = "orlop-attach-ca";

const RESYNC: Duration = Duration::from_secs(30);
/// The minimum time between two checks, in case another program keeps overwriting the Secret.
const PAUSE: Duration = Duration::from_secs(1);

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// Retryable, unless a permission is missing.
    #[error("cannot read or write the Secret {SECRET}")]
    Api(#[source] ApiError),
    /// A running replica repairs it.
    #[error("the Secret {SECRET} has no valid CA; check that Orlop is running")]
    Invalid,
    #[error("invalid webhook URL {url}: expected https://HOST:PORT")]
    Url { url: String },
    #[error("--webhook-client-ca must name a file of PEM certificates")]
    ClientCa(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot issue the webhook's certificate")]
    Issue(#[source] rcgen::Error),
    #[error(transparent)]
    Tls(#[from] PkiError),
}

/// The current certificate of this replica. Clones share it.
#[derive(Clone)]
pub struct Certificate {
    pub(crate) tls: Arc<ServerConfig>,
    pub(crate) has_client_ca: bool,
    bundle: watch::Receiver<String>,
}

impl Certificate {
    /// Loads or creates the CA, and issues a certificate. The returned future renews both until it is dropped.
    ///
    /// # Errors
    /// See [`CertificateError`].
    pub async fn start(
        client: Arc<dyn ApiClient>,
        installation: &Installation,
        client_ca: Option<&str>,
    ) -> Result<(Self, impl Future<Output = ()> + Send + use<>), CertificateError> {
        let names = names(installation)?;
        let namespace = installation.namespace.clone();
        let authorities = load_or_renew(&*client, &namespace, None).await?;

        let signer = authorities.signer(Timestamp::now()).clone();
        let serving = Serving::new(&authorities::issue(&signer, &names).map_err(CertificateError::Issue)?)?;
        let mut tls = serving.config()?;
        if let Some(pem) = client_ca {
            tls = Arc::new(with_client_ca(&tls, pem).map_err(CertificateError::ClientCa)?);
        }

        let bundle = watch::Sender::new(authorities.bundle(Timestamp::now()));
        let certificate = Self { tls, has_client_ca: client_ca.is_some(), bundle: bundle.subscribe() };
        Ok((certificate, Renewal { client, namespace, names, signer, serving, bundle }.run()))
    }

    /// Returns the CAs that clients must trust, as PEM.
    #[must_use]
    pub fn bundle(&self) -> String {
        self.bundle.borrow().clone()
    }
}

/// Reads the CAs of the installation in `namespace`, as PEM.
///
/// # Errors
/// Fails if the Secret cannot be read or is invalid.
pub async fn ca_bundle(client: &dyn ApiClient, namespace: &str) -> Result<String, CertificateError> {
    let data = secret::api(client, namespace).get(SECRET).await.and_then(|stored| secret::data(&stored));
    let authorities =
        Authorities::from_data(&data.map_err(CertificateError::Api)?).ok_or(CertificateError::Invalid)?;
    Ok(authorities.bundle(Timestamp::now()))
}

struct Renewal {
    client: Arc<dyn ApiClient>,
    namespace: String,
    names: Vec<String>,
    /// The CA of the certificate in use.
    signer: Pair,
    serving: Serving,
    bundle: watch::Sender<String>,
}

impl Renewal {
    async fn run(mut self) {
        let changed = Arc::new(Notify::new());
        let (_, watching) =
            notify_changes(self.client.clone(), &SECRETS, &self.namespace, SECRET, changed.clone());

        let renewing = async {
            loop {
                let _ = tokio::time::timeout(RESYNC, changed.notified()).await;
                if let Err(error) = self.reconcile().await {
                    tracing::warn!(error = %ErrorChain(&error), "cannot renew the webhook's certificate");
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            () = watching => {}
            () = renewing => {}
        }
    }

    async fn reconcile(&mut self) -> Result<(), CertificateError> {
        let authorities = load_or_renew(&*self.client, &self.namespace, Some(&self.signer)).await?;
        let now = Timestamp::now();
        self.bundle.send_replace(authorities.bundle(now));

        let signer = authorities.signer(now);
        if signer.certificate != self.signer.certificate {
            self.serving.set(&authorities::issue(signer, &self.names).map_err(CertificateError::Issue)?)?;
            self.signer = signer.clone();
            tracing::info!("serving a certificate of the new webhook CA");
        }
        Ok(())
    }
}

/// Reads the Secret, and starts a rotation if it is missing, invalid or about to expire. `in_use` stays trusted meanwhile.
async fn load_or_renew(
    client: &dyn ApiClient,
    namespace: &str,
    in_use: Option<&Pair>,
) -> Result<Authorities, CertificateError> {
    let secrets = secret::api(client, namespace);
    loop {
        let existing = secrets.get_opt(SECRET).await.map_err(CertificateError::Api)?;
        let data = existing.as_deref().map(secret::data).transpose().map_err(CertificateError::Api)?;

        let now = Timestamp::now();
        let stored = match data.as_ref().and_then(Authorities::from_data) {
            Some(stored) if !stored.is_due(now) => return Ok(stored),
            stored => stored,
        };
        let previous = in_use.or(stored.as_ref().map(|stored| stored.signer(now)));
        let renewed = Authorities::new(previous.cloned(), now).map_err(CertificateError::Issue)?;

        match secret::write(secrets, SECRET, existing.as_deref(), &renewed.to_data()).await {
            Ok(()) => {
                tracing::info!(namespace, name = SECRET, "created a new webhook CA");
                return Ok(renewed);
            }
            // Another replica was first.
            Err(error) if error.is_conflict() || error.is(Reason::AlreadyExists) => {}
            Err(error) => return Err(CertificateError::Api(error)),
        }
    }
}

fn names(installation: &Installation) -> Result<Vec<String>, CertificateError> {
    let mut names = vec![NAME.to_owned()];
    match &installation.endpoint {
        Some(Endpoint::Service(service)) => names.push(format!("{service}.{}.svc", installation.namespace)),
        Some(Endpoint::Url(url)) => {
            let uri = url.parse::<http::Uri>().ok();
            let host = uri
                .as_ref()
                .and_then(http::Uri::host)
                .ok_or_else(|| CertificateError::Url { url: url.clone() })?;
            names.push(host.trim_matches(['[', ']']).to_owned());
        }
        None => {}
    }
    Ok(names)
}

/// Verifies the certificates that clients present. Those without one can connect, because diagnostics use tokens.
fn with_client_ca(
    base: &ServerConfig,
    pem: &str,
) -> Result<ServerConfig, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate?)?;
    }

    let provider = base.crypto_provider().clone();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier.allow_unauthenticated().build()?)
        .with_cert_resolver(base.cert_resolver.clone());
    config.alpn_protocols.clone_from(&base.alpn_protocols);
    Ok(config)
}
