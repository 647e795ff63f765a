//! Parses an `EncryptionConfiguration` file. Error messages never include a secret or the text around one.

use crate::keys::{Key, Keys, ROOT, Rule};
use base64::Engine;
use orlop_registry::built_in;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// Maximum file size, in bytes.
const MAX_FILE_BYTES: usize = 1 << 20;

/// The configuration file is invalid. The operator must correct it.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file exceeds the size limit.
    #[error("the file is larger than {MAX_FILE_BYTES} bytes")]
    TooLarge,
    /// The file is not valid YAML of the expected shape.
    #[error("{message}")]
    Syntax {
        /// The parser's message, with possible secrets removed. The parser's error is deliberately not kept.
        message: String,
    },
    /// The file has another `kind` or `apiVersion`.
    #[error("the file is not an EncryptionConfiguration of apiserver.config.k8s.io/v1")]
    WrongKind,
    /// An entry of `resources` is invalid.
    #[error("resources[{index}]: {problem}")]
    Rule {
        /// The position of the entry.
        index: usize,
        /// Why it is invalid.
        problem: RuleError,
    },
}

/// Why an entry of `resources` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// The named resource does not exist.
    #[error("there is no resource `{0}`")]
    UnknownResource(String),
    /// A key has an invalid name.
    #[error("a key name must have 1 to 63 characters and no colon")]
    InvalidKeyName,
    /// The named key has an invalid secret.
    #[error(
        "the secret of `{0}` is not 16, 24 or 32 bytes in base64; create one with `head -c 32 /dev/urandom | base64`"
    )]
    InvalidSecret(String),
    /// An `aesgcm` provider lists no keys.
    #[error("the aesgcm provider has no keys")]
    NoKeys,
    /// Kubernetes has the named provider, but Orlop does not.
    #[error("the provider {0} is not supported; use aesgcm")]
    UnsupportedProvider(String),
    /// A provider is unknown, or combines several.
    #[error("each provider must be either aesgcm or identity")]
    InvalidProvider,
    /// The entry lists no resources.
    #[error("no resources are listed")]
    NoResources,
    /// The entry lists no providers.
    #[error("no providers are listed")]
    NoProviders,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct File {
    api_version: String,
    kind: String,
    #[serde(deserialize_with = "required")]
    resources: Vec<Resources>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Resources {
    #[serde(deserialize_with = "required")]
    resources: Vec<String>,
    #[serde(deserialize_with = "required")]
    providers: Vec<Provider>,
}

#[derive(Deserialize)]
struct Provider {
    aesgcm: Option<Secrets>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Secrets {
    #[serde(deserialize_with = "required")]
    keys: Vec<Secret>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Secret {
    name: String,
    secret: String,
}

/// An empty section is a missing one, so that commenting out its entries does not turn encryption off.
fn required<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(section: D) -> Result<Vec<T>, D::Error> {
    Option::deserialize(section)?.ok_or_else(|| serde::de::Error::custom("a required list has no entries"))
}

/// Returns the store key prefixes of a resource such as `secrets`, `deployments.apps`, `*.apps`, `*.` or `*.*`.
fn prefixes(resource: &str) -> Result<Vec<String>, RuleError> {
    let (name, group) = resource.split_once('.').unwrap_or((resource, ""));
    if (name, group) == ("*", "*") {
        return Ok(vec![ROOT.to_owned()]);
    }
    let of_group = || built_in().filter(|row| &*row.gvr.group == group);
    let rows = of_group().filter(|row| name == "*" || &*row.gvr.resource == name);
    let known: Vec<_> = rows.filter_map(|row| Some(format!("{ROOT}{}/", row.storage()?))).collect();
    match name {
        _ if !known.is_empty() => Ok(known),
        _ if of_group().next().is_some() || !group.contains('.') || resource == "*" => {
            Err(RuleError::UnknownResource(resource.to_owned()))
        }
        "*" => Ok(vec![format!("{ROOT}custom/{group}/")]),
        _ => Ok(vec![format!("{ROOT}custom/{group}/{name}/")]),
    }
}

fn key(secret: &Secret) -> Result<Key, RuleError> {
    let name = &secret.name;
    if name.is_empty() || name.len() > 63 || name.contains(':') {
        return Err(RuleError::InvalidKeyName);
    }
    let bytes = base64::engine::general_purpose::STANDARD.decode(secret.secret.trim()).ok();
    let bytes = bytes.filter(|bytes| [16, 24, 32].contains(&bytes.len()));
    Ok(Key::new(name, &bytes.ok_or_else(|| RuleError::InvalidSecret(name.clone()))?))
}

/// Adds a rule and its keys.
fn add(keys: &mut Keys, resources: &Resources) -> Result<(), RuleError> {
    let mut writes = None;
    for provider in &resources.providers {
        let first = match (
            &provider.aesgcm,
            provider.others.keys().map(String::as_str).collect::<Vec<_>>().as_slice(),
        ) {
            (None, ["identity"]) => None,
            (Some(secrets), []) => {
                let own = secrets.keys.iter().map(key).collect::<Result<Vec<_>, _>>()?;
                let first = own.first().cloned().ok_or(RuleError::NoKeys)?;
                keys.all.extend(own);
                Some(first)
            }
            (None, [other @ ("aescbc" | "secretbox" | "kms")]) => {
                return Err(RuleError::UnsupportedProvider((*other).to_owned()));
            }
            _ => return Err(RuleError::InvalidProvider),
        };
        writes.get_or_insert(first);
    }
    let prefixes = resources
        .resources
        .iter()
        .map(|resource| prefixes(resource))
        .collect::<Result<Vec<_>, _>>()?
        .concat();
    if prefixes.is_empty() {
        return Err(RuleError::NoResources);
    }
    keys.rules.push(Rule { prefixes, key: writes.ok_or(RuleError::NoProviders)? });
    Ok(())
}

impl Keys {
    /// Reads an `EncryptionConfiguration`.
    ///
    /// # Errors
    /// [`ConfigError`]
    pub fn parse(text: &[u8]) -> Result<Self, ConfigError> {
        if text.len() > MAX_FILE_BYTES {
            return Err(ConfigError::TooLarge);
        }
        let file: File = orlop_yaml::from_slice(text)
            .map_err(|error| ConfigError::Syntax { message: without_values(&error.to_string()) })?;
        if (&*file.api_version, &*file.kind) != ("apiserver.config.k8s.io/v1", "EncryptionConfiguration") {
            return Err(ConfigError::WrongKind);
        }
        let mut keys = Self::default();
        for (index, resources) in file.resources.iter().enumerate() {
            add(&mut keys, resources).map_err(|problem| ConfigError::Rule { index, problem })?;
        }
        Ok(keys)
    }
}

/// Removes long words from a parser's message. The parser quotes unexpected input, which may be a misplaced secret.
fn without_values(message: &str) -> String {
    let words = message.lines().next().unwrap_or_default().split_inclusive(['"', '`', ' ']);
    words.map(|word| if word.len() > 20 && !word.contains(['.', '[']) { "… " } else { word }).collect()
}
