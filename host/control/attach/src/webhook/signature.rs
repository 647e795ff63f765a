//! Signs the paths of webhooks, because kube-apiserver presents no credentials by default.
//!
//! The key is in the webhook configuration: all replicas know it, and a user who can read it can also read the paths.
//! kube-apiserver shows a path to a user when a fail-closed call gets no response, so each path has its own signature.

use orlop_apimachinery::Object;
use sha2::{Digest, Sha256};

const SIGNATURE_BYTES: usize = 16;
/// Written with the paths, so that they stay valid in a configuration that is restored with a new UID.
pub(super) const KEY_ANNOTATION: &str = "orlop.dev/path-key";

/// The first key is the UID, which is random.
pub(super) fn key(configuration: &Object) -> String {
    let stored = configuration.annotation(KEY_ANNOTATION).filter(|key| !key.is_empty());
    stored.unwrap_or_else(|| configuration.uid().to_owned())
}

/// Appends the signature as a segment.
pub(super) fn sign(path: &str, key: &str) -> String {
    let digest = Sha256::digest(format!("{path} {key}"));
    format!("{path}/{}", hex::encode(&digest[..SIGNATURE_BYTES]))
}

pub(super) fn strip(signed: &str) -> &str {
    signed.rsplit_once('/').map_or("", |(path, _)| path)
}

/// Compares digests, so that the time reveals nothing about the signature.
pub(super) fn is_valid(signed: &str, key: &str) -> bool {
    Sha256::digest(sign(strip(signed), key)) == Sha256::digest(signed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_valid_for_one_path_and_one_key() {
        let signed = sign("/validate/plugins/a", "key");
        assert!(is_valid(&signed, "key"));

        assert!(!is_valid(&signed, "other"));
        assert!(!is_valid(strip(&signed), "key"));
        assert!(!is_valid(&signed.replace("plugins", "shares"), "key"));
    }
}
