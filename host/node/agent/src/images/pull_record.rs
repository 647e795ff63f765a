//! The file that lists who may run an image. Its name is the image's ID.
//!
//! A record only grants access. An image whose record is missing or damaged is therefore closed until a registry has
//! accepted a pod's credentials again, and nothing has to be written before a pull. All functions block.

use orlop_container::cri::AuthConfig;
use orlop_record::{Record, RecordError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Beyond this number the oldest Secret is forgotten, and its next pod asks the registry again.
const MAX_SECRETS: usize = 100;

/// Who may run one image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PullRecord {
    /// The image was imported, or pulled without a pod's credentials.
    pub(super) node_pods_accessible: bool,
    /// The repositories that are known to have the image.
    pub(super) repositories: BTreeSet<String>,
    /// The Secrets that can pull the image, the oldest first.
    pub(super) secrets: Vec<PullSecret>,
    /// The UIDs of the pods that were allowed. They restart without their Secrets, which the node does not store.
    pub(super) pods: BTreeSet<String>,
    /// The namespaces that already ran the image when the node had no record of it, as after an upgrade.
    pub(super) namespaces: BTreeSet<String>,
}

impl Record for PullRecord {
    const FORMAT: u32 = 1;
}

/// An image pull secret, without its credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PullSecret {
    uid: String,
    credential_hash: String,
}

/// One entry of an image pull secret.
#[derive(Clone, Debug)]
pub(super) struct Credential {
    pub(super) secret_uid: String,
    pub(super) auth: AuthConfig,
}

impl PullSecret {
    /// The image's ID is the salt of the hash.
    fn new(id: &str, Credential { secret_uid, auth }: &Credential) -> Self {
        let AuthConfig { username, password, auth, identity_token, registry_token } = auth;
        // `auth` repeats the user and the password, and not every tool writes it.
        let auth = if username.is_empty() { auth.as_str() } else { "" };

        let mut hash = Sha256::new();
        for part in [id, username, password, auth, identity_token, registry_token] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Self { uid: secret_uid.clone(), credential_hash: hex::encode(hash.finalize()) }
    }
}

impl PullRecord {
    pub(super) fn of_shared_image() -> Self {
        Self { node_pods_accessible: true, ..Self::default() }
    }

    /// Whether a pod may run the image, whatever its credentials are.
    pub(super) fn allows(&self, namespace: &str, uid: &str) -> bool {
        self.node_pods_accessible || self.pods.contains(uid) || self.namespaces.contains(namespace)
    }

    /// Whether these credentials have pulled the image, or the same Secret has with earlier ones.
    pub(super) fn accepts(&mut self, id: &str, credential: &Credential) -> bool {
        let secret = PullSecret::new(id, credential);
        if self.secrets.contains(&secret) {
            return true;
        }

        if self.secrets.iter().any(|known| known.credential_hash == secret.credential_hash) {
            // This is a copy, whose password may be rotated later too.
            self.add_secret(id, credential);
        }
        self.secrets.iter().any(|known| known.uid == secret.uid)
    }

    pub(super) fn add_secret(&mut self, id: &str, credential: &Credential) {
        let secret = PullSecret::new(id, credential);
        if self.secrets.contains(&secret) {
            return;
        }

        self.secrets.retain(|known| known.uid != secret.uid);
        self.secrets.push(secret);
        self.secrets.drain(..self.secrets.len().saturating_sub(MAX_SECRETS));
    }

    pub(super) fn load(directory: &Path, id: &str) -> Result<Option<Self>, RecordError> {
        Self::read_file(&path_of(directory, id))
    }

    pub(super) fn save(&self, directory: &Path, id: &str) -> Result<(), RecordError> {
        orlop_durable::create_dir_all(directory, 0o700).map_err(|source| RecordError::Io {
            action: "write",
            path: directory.to_owned(),
            source,
        })?;
        self.write_file(&path_of(directory, id))
    }
}

/// Removes the records of all other images.
pub(super) fn retain(directory: &Path, ids: &BTreeSet<String>) {
    let wanted: BTreeSet<_> = ids.iter().map(|id| path_of(directory, id)).collect();
    for path in std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.extension() == Some("json".as_ref())
            && !wanted.contains(&path)
            && let Err(error) = std::fs::remove_file(&path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove the pull record of a removed image");
        }
    }
}

fn path_of(directory: &Path, id: &str) -> PathBuf {
    let name = id.trim_start_matches("sha256:").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    directory.join(format!("{name}.json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(secret_uid: &str, password: &str) -> Credential {
        let auth = AuthConfig { username: "team".into(), password: password.into(), ..AuthConfig::default() };
        Credential { secret_uid: secret_uid.into(), auth }
    }

    #[test]
    fn format_1_accepts_the_same_secret_or_the_same_credentials() {
        let text = include_bytes!("../../testdata/format-1/image-pull.json");
        let mut record = PullRecord::decode(text, Path::new("")).unwrap();
        assert_eq!(record.encode().unwrap(), text.trim_ascii_end());
        assert!(record.allows("a", "pod") && record.allows("old", "new") && !record.allows("a", "new"));

        for (secret, password, expected) in [
            ("secret", "example", true),
            ("secret", "rotated", true),
            ("copy", "rotated", false),
            ("copy", "example", true),
            ("copy", "rotated", true),
            ("other", "", false),
        ] {
            let accepted = record.accepts("sha256:1", &credential(secret, password));
            assert_eq!(accepted, expected, "{secret} {password}");
        }
    }

    #[test]
    fn the_oldest_secret_is_forgotten() {
        let mut record = PullRecord::default();
        let numbered = |number: usize| credential(&number.to_string(), &number.to_string());
        (0..=MAX_SECRETS).for_each(|number| record.add_secret("i", &numbered(number)));

        assert!(!record.accepts("i", &numbered(0)) && record.accepts("i", &numbered(1)));
    }
}
