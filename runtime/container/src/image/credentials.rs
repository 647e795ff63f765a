//! Credentials for registries, as `docker login` writes them and image pull secrets hold them.

use super::manifest::null_is_default;
use super::reference::ImageName;
use crate::cri::AuthConfig;
use base64::Engine;
use serde::Deserialize;
use std::collections::BTreeMap;

const CONFIG_KEY: &str = ".dockerconfigjson";
const LEGACY_KEY: &str = ".dockercfg";

/// The entries of one file.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Keyring {
    auths: BTreeMap<String, Entry>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Entry {
    #[serde(alias = "Username", deserialize_with = "null_is_default")]
    username: String,
    #[serde(alias = "Password", deserialize_with = "null_is_default")]
    password: String,
    #[serde(alias = "Auth", deserialize_with = "null_is_default")]
    auth: String,
    #[serde(alias = "identityToken", deserialize_with = "null_is_default")]
    identitytoken: String,
    #[serde(alias = "registryToken", deserialize_with = "null_is_default")]
    registrytoken: String,
}

/// An image pull secret cannot be parsed. The cause is not reported, because it might quote a password.
#[derive(Debug, thiserror::Error)]
#[error("its key `{key}` is not a valid Docker configuration")]
pub struct MalformedKeyring {
    key: &'static str,
}

impl Keyring {
    /// Parses an image pull secret, whose values `data` returns by key. Returns `None` for another kind of Secret.
    ///
    /// # Errors
    /// If its Docker configuration is malformed.
    pub fn of_secret<'a>(data: impl Fn(&str) -> Option<&'a [u8]>) -> Result<Option<Self>, MalformedKeyring> {
        let (key, keyring) = match (data(CONFIG_KEY), data(LEGACY_KEY)) {
            (Some(json), _) => (CONFIG_KEY, Self::parse(json)),
            (None, Some(json)) => (LEGACY_KEY, Self::parse_legacy(json)),
            (None, None) => return Ok(None),
        };
        keyring.map(Some).ok_or(MalformedKeyring { key })
    }

    /// Whether there is an entry for the image's registry, even if it is only for other repositories.
    pub fn has_registry_of(&self, image: &ImageName) -> bool {
        self.auths.keys().any(|key| covers((scope(key).0, ""), image))
    }

    /// Parses a `config.json`. The error is not reported because it might quote a password.
    pub fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json)).ok()
    }

    /// Reads a `.dockercfg`.
    pub fn parse_legacy(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok().map(|auths| Self { auths })
    }

    /// Returns the credentials for an image, most specific first.
    pub fn lookup(&self, image: &ImageName) -> Vec<AuthConfig> {
        let all = self.auths.iter().map(|(key, entry)| (scope(key), entry));
        let mut found: Vec<_> = all.filter(|(scope, _)| covers(*scope, image)).collect();
        found.sort_by_key(|((host, path), _)| (std::cmp::Reverse(path.len()), host.contains('*')));
        // An empty entry is a placeholder for credentials that a credential helper stores.
        found
            .into_iter()
            .map(|(_, entry)| entry.clone().into())
            .filter(|auth| *auth != AuthConfig::default())
            .collect()
    }
}

/// Host and path of a key.
fn scope(key: &str) -> (&str, &str) {
    let key = key.split_once("://").map_or(key, |(_, rest)| rest).trim_end_matches('/');
    let key = key.strip_suffix("/v1").or(key.strip_suffix("/v2")).unwrap_or(key);
    match key.split_once('/').unwrap_or((key, "")) {
        ("index.docker.io" | "registry-1.docker.io", path) => ("docker.io", path),
        scope => scope,
    }
}

/// A `*` stands for one label of the host.
fn covers((host, path): (&str, &str), image: &ImageName) -> bool {
    let (wanted, labels) = (host.split('.'), image.domain.split('.'));
    wanted.clone().count() == labels.clone().count()
        && wanted.zip(labels).all(|(wanted, label)| wanted == "*" || wanted == label)
        && std::path::Path::new(&image.path).starts_with(path)
}

impl From<Entry> for AuthConfig {
    fn from(Entry { mut username, mut password, auth, identitytoken, registrytoken }: Entry) -> Self {
        if username.is_empty()
            && let Some(pair) = user_and_password(&auth)
        {
            (username, password) = pair;
        }
        // `az acr login` stores a placeholder user beside the token. containerd would prefer that user.
        if !identitytoken.is_empty() && password.is_empty() {
            username.clear();
        }
        Self { username, password, auth, identity_token: identitytoken, registry_token: registrytoken }
    }
}

/// Decodes [`AuthConfig::auth`].
pub(super) fn user_and_password(auth: &str) -> Option<(String, String)> {
    let plain =
        String::from_utf8(base64::engine::general_purpose::STANDARD.decode(auth.trim()).ok()?).ok()?;
    plain
        .split_once(':')
        .map(|(user, password)| (user.to_owned(), password.trim_end_matches('\0').to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_match_only_their_registry() {
        let keyring = Keyring::parse(
            br#"{"auths": {
            "*.example.com": {"username": "any"}, "https://a.example.com/v2/": {"auth": "aG9zdDpw"},
            "a.example.com/team": {"username": "team"}, "helped.test": {}}}"#,
        )
        .unwrap();
        for (image, users) in [
            ("a.example.com/team/app", "team host any"),
            ("a.example.com/teammate/app", "host any"),
            ("b.a.example.com/app", ""),
            ("a.example.com.test/app", ""),
            ("a.example.com:5000/app", ""),
            ("helped.test/app", ""),
        ] {
            let found = keyring.lookup(&ImageName::parse(image).unwrap());
            assert_eq!(found.into_iter().map(|a| a.username).collect::<Vec<_>>().join(" "), users, "{image}");
        }
    }
}
