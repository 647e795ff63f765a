//! The file. No message tells of a secret, or of the text around one.

use crate::keys::{Key, Keys, ROOT, Rule};
use base64::Engine;
use orlop_registry::built_in;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// Largest file, in bytes.
const MOST: usize = 1 << 20;

/// What is wrong with a configuration.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct File {
    api_version: String,
    kind: String,
    resources: Vec<Resources>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Resources {
    resources: Vec<String>,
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
    keys: Vec<Secret>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Secret {
    name: String,
    secret: String,
}

/// What the keys of a resource begin with: `secrets`, `deployments.apps`, `*.apps`, `*.` or `*.*`.
fn prefixes(resource: &str) -> Result<Vec<String>, String> {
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
            Err(format!("there is no resource `{resource}`"))
        }
        "*" => Ok(vec![format!("{ROOT}custom/{group}/")]),
        _ => Ok(vec![format!("{ROOT}custom/{group}/{name}/")]),
    }
}

fn key(secret: &Secret) -> Result<Key, String> {
    let name = &secret.name;
    if name.is_empty() || name.len() > 63 || name.contains(':') {
        return Err("the name of a key has 1 to 63 characters, and no colon".to_owned());
    }
    let bytes = base64::engine::general_purpose::STANDARD.decode(secret.secret.trim()).ok();
    let bytes = bytes.filter(|bytes| [16, 24, 32].contains(&bytes.len()));
    let wrong = || {
        format!(
            "the secret of `{name}` is not 16, 24 or 32 bytes in base64; `head -c 32 /dev/urandom | base64` makes one"
        )
    };
    Ok(Key::new(name, &bytes.ok_or_else(wrong)?))
}

/// Adds a rule, and its keys.
fn add(keys: &mut Keys, resources: &Resources) -> Result<(), String> {
    let mut writes = None;
    for provider in &resources.providers {
        let first = match (
            &provider.aesgcm,
            provider.others.keys().map(String::as_str).collect::<Vec<_>>().as_slice(),
        ) {
            (None, ["identity"]) => None,
            (Some(secrets), []) => {
                let own = secrets.keys.iter().map(key).collect::<Result<Vec<_>, _>>()?;
                let first = own.first().cloned().ok_or("aesgcm has no key")?;
                keys.all.extend(own);
                Some(first)
            }
            (None, [other @ ("aescbc" | "secretbox" | "kms")]) => {
                return Err(format!("the provider {other} is not supported; take aesgcm"));
            }
            _ => return Err("a provider is either aesgcm or identity".to_owned()),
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
        return Err("there are no resources".to_owned());
    }
    keys.rules.push(Rule { prefixes, key: writes.ok_or("there are no providers")? });
    Ok(())
}

impl Keys {
    /// Reads an `EncryptionConfiguration`.
    ///
    /// # Errors
    /// [`ConfigError`]
    pub fn parse(text: &[u8]) -> Result<Self, ConfigError> {
        if text.len() > MOST {
            return Err(ConfigError(format!("it has more than {MOST} bytes")));
        }
        let file: File =
            orlop_yaml::from_slice(text).map_err(|error| ConfigError(without_values(&error.to_string())))?;
        if (&*file.api_version, &*file.kind) != ("apiserver.config.k8s.io/v1", "EncryptionConfiguration") {
            return Err(ConfigError(
                "it is no EncryptionConfiguration of apiserver.config.k8s.io/v1".to_owned(),
            ));
        }
        let mut keys = Self::default();
        for (place, resources) in file.resources.iter().enumerate() {
            add(&mut keys, resources).map_err(|why| ConfigError(format!("resources[{place}]: {why}")))?;
        }
        Ok(keys)
    }
}

/// A parser's message quotes what it did not expect, which may be a secret in the wrong place.
fn without_values(message: &str) -> String {
    let words = message.lines().next().unwrap_or_default().split_inclusive(['"', '`', ' ']);
    words.map(|word| if word.len() > 20 && !word.contains(['.', '[']) { "… " } else { word }).collect()
}
