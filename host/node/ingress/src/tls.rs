//! TLS to backends, and the certificate for hosts that have none.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::{Arc, LazyLock};

/// A self-signed certificate that lasts as long as the process.
pub(crate) fn self_signed() -> Option<Arc<CertifiedKey>> {
    static KEY: LazyLock<Option<Arc<CertifiedKey>>> = LazyLock::new(|| {
        let key = rcgen::KeyPair::generate().ok()?;
        let mut parameters = rcgen::CertificateParams::new(["ingress.invalid".to_owned()]).ok()?;
        parameters.distinguished_name.push(rcgen::DnType::CommonName, "Orlop Ingress Default Certificate");
        let chain = vec![parameters.self_signed(&key).ok()?.der().clone()];
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        CertifiedKey::from_der(chain, key, &orlop_pki::crypto_provider()).ok().map(Arc::new)
    });
    KEY.clone()
}

/// Encrypts, but does not authenticate the server: nginx's default.
pub(crate) fn client(is_http2: bool) -> Result<Arc<ClientConfig>, Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(orlop_pki::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Unverified))
        .with_no_client_auth();
    config.alpn_protocols.extend(is_http2.then(|| b"h2".to_vec()));
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}

/// Does not even parse the certificate, unlike the verifier of `orlop-pki`: pods often have one of X.509 version 1, which
/// webpki rejects.
#[derive(Debug)]
struct Unverified;

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = orlop_pki::crypto_provider().signature_verification_algorithms.supported_schemes();
        schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        schemes
    }
}
