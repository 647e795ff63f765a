//! Reduces an isolated input to what the placement of other pods depends on.

use super::Form;
use crate::projection::Projection;
use orlop_apimachinery::json::items;
use orlop_apimachinery::raw;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// The size at which the lists and maps of a reduced pod end.
const MAX_FIELD_BYTES: usize = 8 << 10;
/// The number of label keys that one pending pod can select on reduced pods.
const MAX_KEYS_OF_POD: usize = 256;
/// The number of selected keys at which those of earlier pods are forgotten.
const MAX_KEYS: usize = 1024;

static RESOURCE_CLAIM: LazyLock<Projection> = LazyLock::new(|| {
    let results = ["request", "driver", "pool", "device", "adminAccess", "shareID", "consumedCapacity"]
        .map(|field| format!("status.allocation.devices.results[].{field}"));
    let others = ["metadata.namespace", "metadata.name", "metadata.uid", "status.allocation.nodeSelector"];
    Projection::new(results.iter().map(String::as_str).chain(others))
});

static VOLUME_CLAIM: LazyLock<Projection> = LazyLock::new(|| {
    Projection::new([
        "metadata.namespace",
        "metadata.name",
        "metadata.uid",
        "spec.volumeName",
        "spec.storageClassName",
    ])
});

/// The types of inputs that have a reduced form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Pod,
    ResourceClaim,
    VolumeClaim,
    Other,
}

impl Kind {
    pub(crate) fn of(api_version: &str, resource: &str) -> Self {
        match (api_version, resource) {
            (orlop_devices::API_VERSION, "resourceclaims") => Self::ResourceClaim,
            ("v1", "persistentvolumeclaims") => Self::VolumeClaim,
            _ => Self::Other,
        }
    }

    /// Returns `None` if the plugin receives nothing.
    pub(super) fn reduce(self, json: &[u8], form: Form, labels: &mut SelectedLabels) -> Option<Vec<u8>> {
        match self {
            _ if form == Form::Withheld => None,
            Self::Pod => Some(reduce_pod(json, form, labels)),
            Self::ResourceClaim => {
                raw::at(json, &["status", "allocation"]).map(|_| RESOURCE_CLAIM.narrow(json))
            }
            Self::VolumeClaim => Some(VOLUME_CLAIM.narrow(json)).filter(|it| it.len() <= MAX_FIELD_BYTES),
            Self::Other => None,
        }
    }
}

fn reduce_pod(json: &[u8], form: Form, labels: &mut SelectedLabels) -> Vec<u8> {
    filter_members(json, |part, fields| {
        let kept = filter_members(fields, |field, value| match (part, field) {
            (b"metadata", b"labels") | (b"computed", b"namespaceLabels") => Some(labels.reduce(value, form)),
            (b"computed", b"defaultSelector") => None,
            (b"metadata", b"namespace" | b"name" | b"uid") | (b"spec", b"nodeName") | (b"computed", _) => {
                Some(truncate(value))
            }
            (b"spec", b"volumes") if form == Form::Reduced => Some(truncate(value)),
            _ => None,
        });
        (kept != b"{}").then_some(kept)
    })
}

/// Rebuilds a JSON object from the values that `keep` returns.
fn filter_members(json: &[u8], mut keep: impl FnMut(&[u8], &[u8]) -> Option<Vec<u8>>) -> Vec<u8> {
    let member =
        |(key, value): (&[u8], &[u8])| keep(key, value).map(|kept| [b"\"", key, b"\":", &kept].concat());
    let members: Vec<_> = raw::members(json).filter_map(member).collect();
    [b"{", members.join(&b',').as_slice(), b"}"].concat()
}

/// Keeps the items or members that fit into [`MAX_FIELD_BYTES`].
fn truncate(json: &[u8]) -> Vec<u8> {
    let mut left = MAX_FIELD_BYTES;
    let mut fits = |bytes: usize| left.checked_sub(bytes).inspect(|rest| left = *rest).is_some();

    match json.first() {
        Some(b'[') => {
            let kept: Vec<_> = raw::items(json).filter(|item| fits(item.len())).collect();
            [b"[", kept.join(&b',').as_slice(), b"]"].concat()
        }
        Some(b'{') => filter_members(json, |key, value| {
            (matches!(key, b"cpu" | b"memory") || fits(key.len() + value.len())).then(|| value.to_vec())
        }),
        _ => json.to_vec(),
    }
}

/// A pending pod cannot be compared with the reduced pods. Its user must simplify it.
#[derive(Debug, thiserror::Error)]
#[error(
    "the pod selects more than {MAX_KEYS_OF_POD} label keys while placed pods are isolated; select fewer"
)]
pub(crate) struct TooManyKeys;

/// The label keys that pending pods select. A pod with too many labels keeps these, so selectors still match it.
#[derive(Debug, Default)]
pub(super) struct SelectedLabels {
    keys: BTreeSet<Vec<u8>>,
    /// Whether any pod was reduced to these keys.
    is_used: bool,
}

impl SelectedLabels {
    fn reduce(&mut self, labels: &[u8], form: Form) -> Vec<u8> {
        if form == Form::Reduced && labels.len() <= MAX_FIELD_BYTES {
            return labels.to_vec();
        }
        self.is_used = true;
        filter_members(labels, |key, value| self.keys.contains(key).then(|| value.to_vec()))
    }

    /// Adds the keys of a pending pod, and returns whether a reduced pod may lack one.
    pub(super) fn add(&mut self, pod: &Value) -> Result<bool, TooManyKeys> {
        if !self.is_used {
            return Ok(false);
        }

        let mut keys = BTreeSet::new();
        collect_selected_keys(pod, &mut keys);
        if keys.len() > MAX_KEYS_OF_POD {
            return Err(TooManyKeys);
        }
        // Custom plugins often compare a pod's own labels with those of placed pods.
        keys.extend(keys_of(&pod["metadata"]["labels"]).take(MAX_KEYS_OF_POD));
        if keys.iter().all(|key| self.keys.contains(key.as_bytes())) {
            return Ok(false);
        }

        if self.keys.len() >= MAX_KEYS {
            self.keys.clear();
        }
        self.keys.extend(keys.into_iter().map(Vec::from));
        Ok(true)
    }
}

fn keys_of(map: &Value) -> impl Iterator<Item = &str> {
    map.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

fn collect_selected_keys<'a>(value: &'a Value, keys: &mut BTreeSet<&'a str>) {
    for item in items(value) {
        collect_selected_keys(item, keys);
    }
    for (field, value) in value.as_object().into_iter().flatten() {
        match field.as_str() {
            "matchLabels" => keys.extend(keys_of(value)),
            "matchExpressions" => keys.extend(items(value).filter_map(|it| it["key"].as_str())),
            "matchLabelKeys" | "mismatchLabelKeys" => keys.extend(items(value).filter_map(Value::as_str)),
            "nodeAffinity" => {}
            _ => collect_selected_keys(value, keys),
        }
    }
}
