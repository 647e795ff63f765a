//! The files of ConfigMap, Secret, downward API and projected volumes.

use super::atomic::{File, Payload, valid_path};
use super::error::PayloadError;
use super::kind::Context;
use crate::budget::Budget;
use crate::container::env::Sources;
use crate::container::fields::{field, resource};
use crate::pod::model::spec_of;
use crate::tokens::TokenKey;
use orlop_types::core::v1::{
    ConfigMapVolumeSource, DownwardAPIVolumeFile, KeyToPath, Pod, ProjectedVolumeSource, SecretVolumeSource,
};
use std::collections::BTreeMap;
use std::path::Path;

const DEFAULT_MODE: i32 = 0o644;
/// Charged for each file in addition to its path and contents, so that empty files are not free.
const FILE_OVERHEAD: usize = 512;

fn file(data: Vec<u8>, mode: i32) -> File {
    File { data, mode: u32::try_from(mode).unwrap_or(0o644) & 0o7777, uid: None }
}

fn charge(budget: &Budget, path: &str, data: &[u8]) -> Result<(), PayloadError> {
    Ok(budget.charge(path.len() + data.len() + FILE_OVERHEAD)?)
}

/// Which keys of a ConfigMap or Secret become files.
struct Selection<'a> {
    name: &'a str,
    /// Empty selects all keys.
    items: &'a [KeyToPath],
    mode: i32,
    optional: bool,
}

impl<'a> Selection<'a> {
    fn new(name: &'a str, items: Option<&'a [KeyToPath]>, mode: Option<i32>, optional: Option<bool>) -> Self {
        Self {
            name,
            items: items.unwrap_or_default(),
            mode: mode.unwrap_or(DEFAULT_MODE),
            optional: optional == Some(true),
        }
    }

    fn of_config_map(&self, sources: &Sources, budget: &Budget) -> Result<Payload, PayloadError> {
        let Some(map) = sources.config_maps.get(self.name).and_then(Option::as_ref) else {
            return self.missing("configmap");
        };
        let text = map.data.iter().flatten().map(|(key, value)| (key.as_str(), value.as_bytes()));
        let binary = map.binary_data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()));
        self.files(&text.chain(binary).collect(), "config", budget)
    }

    fn of_secret(&self, sources: &Sources, budget: &Budget) -> Result<Payload, PayloadError> {
        let Some(secret) = sources.secrets.get(self.name).and_then(Option::as_ref) else {
            return self.missing("secret");
        };
        let all = secret.data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()));
        self.files(&all.collect(), "secret", budget)
    }

    fn missing(&self, kind: &'static str) -> Result<Payload, PayloadError> {
        if self.optional {
            Ok(Payload::new())
        } else {
            Err(PayloadError::NotFound { kind, name: self.name.to_owned() })
        }
    }

    fn files(
        &self,
        all: &BTreeMap<&str, &[u8]>,
        kind: &'static str,
        budget: &Budget,
    ) -> Result<Payload, PayloadError> {
        // Iterating over the keys has a cost too, however few are selected.
        budget.charge(all.len() * size_of::<(&str, &[u8])>())?;
        let copy = |path: &str, data: &[u8], mode| {
            charge(budget, path, data)?;
            Ok((checked(path)?, file(data.to_vec(), mode)))
        };
        if self.items.is_empty() {
            return all.iter().map(|(key, data)| copy(key, data, self.mode)).collect();
        }
        let selected = self.items.iter().filter_map(|item| match all.get(item.key.as_str()) {
            Some(data) => Some(copy(&item.path, data, item.mode.unwrap_or(self.mode))),
            None if self.optional => None,
            None => Some(Err(PayloadError::KeyNotFound { kind, key: item.key.clone() })),
        });
        selected.collect()
    }
}

/// Returns a valid path without redundant `.` and `/`.
fn checked(path: &str) -> Result<String, PayloadError> {
    let segments: Vec<&str> = path.split('/').filter(|segment| !["", "."].contains(segment)).collect();
    let clean = segments.join("/");

    if !path.starts_with('/') && valid_path(&clean) {
        Ok(clean)
    } else {
        Err(PayloadError::InvalidPath { path: path.to_owned() })
    }
}

pub(super) fn config_map(
    source: &ConfigMapVolumeSource,
    sources: &Sources,
    budget: &Budget,
) -> Result<Payload, PayloadError> {
    Selection::new(&source.name, source.items.as_deref(), source.default_mode, source.optional)
        .of_config_map(sources, budget)
}

pub(super) fn secret(
    source: &SecretVolumeSource,
    sources: &Sources,
    budget: &Budget,
) -> Result<Payload, PayloadError> {
    let name = source.secret_name.as_deref().unwrap_or_default();
    Selection::new(name, source.items.as_deref(), source.default_mode, source.optional)
        .of_secret(sources, budget)
}

pub(super) fn downward_api(
    items: Option<&[DownwardAPIVolumeFile]>,
    mode: Option<i32>,
    cx: &Context<'_>,
) -> Result<Payload, PayloadError> {
    let mut out = Payload::new();
    for item in items.unwrap_or_default() {
        let text = match (&item.field_ref, &item.resource_field_ref) {
            (Some(r), _) => field(cx.pod, cx.facts, &r.field_path)?,
            (_, Some(r)) => resource(cx.pod, cx.facts, "", r)?,
            _ => return Err(PayloadError::NoSource { path: item.path.clone() }),
        };
        charge(cx.budget, &item.path, text.as_bytes())?;
        let mode = item.mode.or(mode).unwrap_or(DEFAULT_MODE);
        out.insert(checked(&item.path)?, file(text.into_bytes(), mode));
    }
    Ok(out)
}

/// Assembles a projected volume. `at` is the volume's current or future path.
pub(super) async fn projected(
    at: &Path,
    source: &ProjectedVolumeSource,
    cx: &Context<'_>,
) -> Result<Payload, PayloadError> {
    let (pod, mode) = (cx.pod, source.default_mode);
    let mut out = Payload::new();
    for part in source.sources.iter().flatten() {
        if let Some(s) = &part.config_map {
            out.extend(
                Selection::new(&s.name, s.items.as_deref(), mode, s.optional)
                    .of_config_map(cx.sources, cx.budget)?,
            );
        }
        if let Some(s) = &part.secret {
            out.extend(
                Selection::new(&s.name, s.items.as_deref(), mode, s.optional)
                    .of_secret(cx.sources, cx.budget)?,
            );
        }
        if let Some(s) = &part.downward_api {
            out.extend(downward_api(s.items.as_deref(), mode, cx)?);
        }
        if let Some(s) = &part.service_account_token {
            let key = TokenKey {
                namespace: cx.namespace().to_owned(),
                service_account: spec_of(pod)
                    .service_account_name
                    .clone()
                    .unwrap_or_else(|| "default".into()),
                pod_name: pod.metadata.name.clone().unwrap_or_default(),
                pod_uid: cx.uid.to_owned(),
                audience: s.audience.clone().unwrap_or_default(),
                expiration_seconds: s.expiration_seconds.unwrap_or(3600),
            };
            let path = checked(&s.path)?;
            let token = cx.set.tokens.get(&key, &at.join(&path)).await.map_err(PayloadError::Token)?;
            charge(cx.budget, &path, token.as_bytes())?;
            out.insert(path, token_file(&token, pod, mode.unwrap_or(DEFAULT_MODE)));
        }
        if part.cluster_trust_bundle.is_some() || part.pod_certificate.is_some() {
            return Err(PayloadError::UnsupportedSource);
        }
    }
    Ok(out)
}

/// Restricts a token to its pod's user and group, if they are known. The group gets read permission when the file is
/// written.
fn token_file(token: &str, pod: &Pod, mode: i32) -> File {
    let spec = spec_of(pod);
    let context = spec.security_context.as_ref();
    let fs_group = context.and_then(|c| c.fs_group);
    let users: Vec<Option<i64>> = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
        .map(|c| {
            c.security_context.as_ref().and_then(|s| s.run_as_user).or(context.and_then(|c| c.run_as_user))
        })
        .collect();
    let same = users.first().copied().flatten().filter(|first| users.iter().all(|u| *u == Some(*first)));
    let uid = same.and_then(|u| u32::try_from(u).ok());
    let mode = if uid.is_some() || fs_group.is_some() { 0o600 } else { mode };
    File { uid, ..file(token.as_bytes().to_vec(), mode) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::core::v1::ConfigMap;
    use serde_json::json;
    use std::sync::Arc;

    fn config_map(source: &ConfigMapVolumeSource, sources: &Sources) -> Result<Payload, PayloadError> {
        super::config_map(source, sources, &Budget::of_volumes())
    }

    fn sources() -> Sources {
        let map: ConfigMap =
            serde_json::from_value(json!({"data": {"a": "1"}, "binaryData": {"b": "AgM="}})).unwrap();
        let mut sources = Sources::default();
        sources.config_maps.insert("m".into(), Some(Arc::new(map)));
        sources
    }

    fn source(value: serde_json::Value) -> ConfigMapVolumeSource {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn files_of_a_config_map() {
        let all = config_map(&source(json!({"name": "m", "defaultMode": 256})), &sources()).unwrap();
        assert_eq!(all["a"], File { data: b"1".to_vec(), mode: 0o400, uid: None });
        assert_eq!(all["b"].data, [2, 3]);
        let some = config_map(
            &source(json!({"name": "m", "items": [{"key": "a", "path": "x/y", "mode": 384}]})),
            &sources(),
        );
        assert_eq!(some.unwrap()["x/y"].mode, 0o600);
        let missing = |v| config_map(&source(v), &sources()).unwrap_err().to_string();
        assert_eq!(missing(json!({"name": "none"})), "configmap \"none\" not found");
        assert_eq!(
            missing(json!({"name": "m", "items": [{"key": "z", "path": "z"}]})),
            "references non-existent config key: z"
        );
        assert!(
            config_map(&source(json!({"name": "none", "optional": true})), &sources()).unwrap().is_empty()
        );
    }

    #[test]
    fn token_permissions() {
        let mode = |spec| {
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            let f = token_file("t", &pod, 0o644);
            (f.mode, f.uid)
        };
        assert_eq!(mode(json!({"containers": [{"name": "a"}]})), (0o644, None));
        assert_eq!(
            mode(json!({"containers": [{"name": "a"}], "securityContext": {"runAsUser": 5}})),
            (0o600, Some(5))
        );
        assert_eq!(
            mode(json!({"containers": [{"name": "a"}], "securityContext": {"fsGroup": 5}})),
            (0o600, None)
        );
        let both = json!({"runAsUser": 5, "fsGroup": 6});
        assert_eq!(mode(json!({"containers": [{"name": "a"}], "securityContext": both})), (0o600, Some(5)));
        let other = json!([{"name": "a"}, {"name": "b", "securityContext": {"runAsUser": 7}}]);
        assert_eq!(mode(json!({"containers": other, "securityContext": {"runAsUser": 5}})), (0o644, None));
    }

    #[test]
    fn copies_of_one_key_are_bounded() {
        let map = serde_json::from_value(json!({"data": {"a": "x".repeat(1_000_000)}})).unwrap();
        let sources =
            Sources { config_maps: [("m".to_owned(), Some(Arc::new(map)))].into(), ..Sources::default() };
        let items: Vec<_> = (0..100).map(|n| json!({"key": "a", "path": n.to_string()})).collect();
        let error =
            config_map(&source(json!({"name": "m", "items": items})), &sources).err().unwrap().to_string();
        assert!(error.ends_with("exceed the limit of 67108864 bytes"), "{error}");
    }

    #[test]
    fn paths_of_items_are_cleaned() {
        assert_eq!(checked("./b//c/").unwrap(), "b/c");
        for invalid in [".", "/a", "./..data", "a/../b"] {
            assert!(checked(invalid).is_err(), "{invalid}");
        }
    }
}
