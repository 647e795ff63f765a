//! Verifies the two formats of cosign's key-based signatures. It does no I/O, and checks no transparency log.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{PublicKeyData, SubjectPublicKeyInfo};
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Distinguishes a signature from an attestation by the same key, which could say that the image is unsafe.
pub(super) const SIGNATURE_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";
const PAYLOAD_TYPE: &str = "application/vnd.in-toto+json";

const MAX_KEYS: usize = 16;
const MAX_PEM_BYTES: usize = 4096;

/// The `publicKeys` of a query are invalid.
#[derive(Clone, Debug, thiserror::Error)]
pub enum KeyError {
    #[error("publicKeys has more than {MAX_KEYS} items")]
    TooMany,
    #[error("publicKeys[{0}] must be one PEM public key for ECDSA P-256, ECDSA P-384 or RSA")]
    Invalid(usize),
}

/// The keys of which one must have made a signature.
pub struct PublicKeys(Vec<UnparsedPublicKey<Vec<u8>>>);

impl PublicKeys {
    /// The maximum size of a payload or a bundle.
    pub(super) const MAX_SIGNATURE_BYTES: usize = 256 << 10;

    /// # Errors
    /// See [`KeyError`].
    pub fn parse(pems: &[String]) -> Result<Self, KeyError> {
        if pems.len() > MAX_KEYS {
            return Err(KeyError::TooMany);
        }

        let mut keys = Vec::new();
        for (index, pem) in pems.iter().enumerate() {
            keys.extend(parse_key(pem).ok_or(KeyError::Invalid(index))?);
        }
        Ok(Self(keys))
    }

    /// Whether a layer of the `.sig` tag and its base64 signature sign `digest`.
    pub fn verify_simple_signing(&self, payload: &[u8], signature: &str, digest: &str) -> bool {
        let Some(SimpleSigning { critical }) = parse_json(payload) else { return false };
        critical.r#type == "cosign container image signature"
            && critical.image.digest == digest
            && self.verify(payload, signature)
    }

    /// Whether a Sigstore bundle signs `digest`.
    pub fn verify_bundle(&self, bundle: &[u8], digest: &str) -> bool {
        let Some(Bundle { dsse_envelope: envelope }) = parse_json(bundle) else { return false };
        let Ok(payload) = STANDARD.decode(envelope.payload) else { return false };
        let Some(statement) = parse_json::<Statement>(&payload) else { return false };

        let is_image = |subject: &Subject| digest.strip_prefix("sha256:") == Some(&subject.digest.sha256);
        if statement.predicate_type != SIGNATURE_PREDICATE || !statement.subject.iter().any(is_image) {
            return false;
        }

        // DSSE's pre-authentication encoding. The envelope of a bundle has exactly one signature.
        let mut message =
            format!("DSSEv1 {} {PAYLOAD_TYPE} {} ", PAYLOAD_TYPE.len(), payload.len()).into_bytes();
        message.extend(payload);
        envelope.signatures.first().is_some_and(|signature| self.verify(&message, &signature.sig))
    }

    fn verify(&self, message: &[u8], signature: &str) -> bool {
        let Ok(signature) = STANDARD.decode(signature) else { return false };
        self.0.iter().any(|key| key.verify(message, &signature).is_ok())
    }
}

/// The payload of a signature in the `.sig` tag.
#[derive(Deserialize)]
struct SimpleSigning {
    critical: Critical,
}

#[derive(Deserialize)]
struct Critical {
    r#type: String,
    image: SignedImage,
}

#[derive(Deserialize)]
struct SignedImage {
    #[serde(rename = "docker-manifest-digest")]
    digest: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Bundle {
    dsse_envelope: Envelope,
}

#[derive(Deserialize)]
struct Envelope {
    /// A [`Statement`] in base64.
    payload: String,
    signatures: Vec<Signature>,
}

#[derive(Deserialize)]
struct Signature {
    sig: String,
}

/// An in-toto statement.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statement {
    predicate_type: String,
    subject: Vec<Subject>,
}

#[derive(Deserialize)]
struct Subject {
    #[serde(default)]
    digest: Digests,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Digests {
    sha256: String,
}

/// Anyone can push a signature, so one that is malformed only fails to verify.
fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    if bytes.len() > PublicKeys::MAX_SIGNATURE_BYTES {
        return None;
    }
    serde_json::from_slice(bytes).ok()
}

/// Returns the key once for each algorithm that cosign can use it with.
fn parse_key(pem: &str) -> Option<Vec<UnparsedPublicKey<Vec<u8>>>> {
    if pem.len() > MAX_PEM_BYTES || pem.matches("-----BEGIN").count() != 1 {
        return None;
    }
    let key = SubjectPublicKeyInfo::from_pem(pem).ok()?;

    let algorithms: Vec<&dyn VerificationAlgorithm> = match key.algorithm() {
        kind if *kind == rcgen::PKCS_ECDSA_P256_SHA256 => vec![&signature::ECDSA_P256_SHA256_ASN1],
        kind if *kind == rcgen::PKCS_ECDSA_P384_SHA384 => {
            vec![&signature::ECDSA_P384_SHA384_ASN1, &signature::ECDSA_P384_SHA256_ASN1]
        }
        kind if *kind == rcgen::PKCS_RSA_SHA256 => vec![&signature::RSA_PKCS1_2048_8192_SHA256],
        _ => return None,
    };
    Some(
        algorithms
            .into_iter()
            .map(|algorithm| UnparsedPublicKey::new(algorithm, key.der_bytes().to_vec()))
            .collect(),
    )
}
