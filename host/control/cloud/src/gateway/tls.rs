//! Whom an endpoint is believed to be.

use crate::endpoint::Endpoint;
use orlop_pki::ServerTrust;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Reads `certificateAuthority`.
pub(crate) fn authorities(pem: &str) -> Result<ServerTrust, String> {
    ServerTrust::from_pem(pem.as_bytes())
        .map_err(|_| "certificateAuthority must be certificates in PEM".to_owned())
}

/// Reads `fingerprint`, also as `openssl x509 -fingerprint -sha256` writes it.
pub(crate) fn fingerprint(text: &str) -> Result<[u8; 32], String> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(text.trim_start_matches("sha256:").replace(':', ""), &mut bytes)
        .map_err(|_| "fingerprint must be the 64 hexadecimal digits of a SHA-256")?;
    Ok(bytes)
}

/// The TLS settings for an endpoint.
pub(super) fn config(endpoint: &Endpoint) -> Result<ClientConfig, String> {
    if endpoint.fingerprint.is_empty() {
        let trust = match endpoint.certificate_authority.as_str() {
            "" => ServerTrust::system(),
            pem => authorities(pem)?,
        };
        return trust.config().map_err(|e| e.to_string());
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let pinned = Pinned { digest: fingerprint(&endpoint.fingerprint)?, algorithms };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(pinned))
        .with_no_client_auth())
}

/// Trusts who has the key of one certificate. Those that management controllers make for themselves name no address.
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
