//! TLS server verification for endpoints.

use crate::endpoint::{Endpoint, EndpointError};
use crate::error::ClientError;
use orlop_pki::ServerTrust;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Reads `certificateAuthority`.
pub(crate) fn authorities(pem: &str) -> Result<ServerTrust, EndpointError> {
    ServerTrust::from_pem(pem.as_bytes()).map_err(|_| EndpointError::CertificateAuthority)
}

/// Parses `fingerprint`, including the format of `openssl x509 -fingerprint -sha256`.
pub(crate) fn fingerprint(text: &str) -> Result<[u8; 32], EndpointError> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(text.trim_start_matches("sha256:").replace(':', ""), &mut bytes)
        .map_err(|_| EndpointError::Fingerprint)?;
    Ok(bytes)
}

/// The TLS settings for an endpoint.
pub(crate) fn config(endpoint: &Endpoint) -> Result<ClientConfig, ClientError> {
    if endpoint.fingerprint.is_empty() {
        let trust = match endpoint.certificate_authority.as_str() {
            "" => ServerTrust::system(),
            pem => authorities(pem)?,
        };
        return trust.config().map_err(ClientError::Tls);
    }
    let provider = Arc::new(orlop_pki::crypto_provider());
    let algorithms = provider.signature_verification_algorithms;
    let pinned = Pinned { digest: fingerprint(&endpoint.fingerprint)?, algorithms };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(ClientError::Tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(pinned))
        .with_no_client_auth())
}

/// Trusts one pinned certificate without checking names, because the self-signed certificates of BMCs contain no
/// address.
#[derive(Debug)]
struct Pinned {
    digest: [u8; 32],
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let found: [u8; 32] = Sha256::digest(own).into();
        if found == self.digest {
            return Ok(ServerCertVerified::assertion());
        }
        Err(Error::General(format!("its certificate has another fingerprint, {}", hex::encode(found))))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, own, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, own, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
