//! ControllerRevisions: the past templates of a DaemonSet or StatefulSet, which `kubectl rollout undo` restores.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/history`. The hash in a name is the one that upstream uses
//! for StatefulSets.

use crate::ownership::{adopt, release};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Item, Meta, OwnerReference, Write};
use serde::Deserialize;
use serde_json::{Value, json};

const API: &str = "apps/v1";
const RESOURCE: &str = "controllerrevisions";
/// The maximum length of the owner's name within a revision's name.
const PREFIX: usize = 223;
/// The number of consecutive failures after which a name counts as a collision. By then, a revision that another
/// control plane server has just created is in the cache.
const COLLISION_ATTEMPTS: u32 = 3;

/// A ControllerRevision.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Revision {
    pub metadata: Meta,
    /// The patch that restores this revision's template on its owner.
    pub data: Value,
    pub revision: i64,
}

/// Returns the patch that restores this template.
pub fn data(template: &Value) -> Value {
    let mut template = template.clone();
    strip(&mut template);
    template["$patch"] = json!("replace");
    json!({"spec": {"template": template}})
}

/// Removes nulls, because a null field is equivalent to an absent one.
fn strip(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, v| !v.is_null());
            fields.values_mut().for_each(strip);
        }
        Value::Array(items) => items.iter_mut().for_each(strip),
        _ => {}
    }
}

/// Computes a short, stable hash: FNV-1 over the data and the collision count, in the vowel-free alphabet of
/// Kubernetes' generated names.
fn hash(data: &Value, collisions: i64) -> String {
    const ALPHABET: [u8; 27] = *b"bcdfghjklmnpqrstvwxz2456789";
    // Escape the text as Go's JSON encoder does.
    let text = data.to_string().replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    fnv(format!("{text}{collisions}").as_bytes())
        .to_string()
        .bytes()
        .filter_map(|digit| ALPHABET.get(usize::from(digit) % ALPHABET.len()))
        .map(|b| char::from(*b))
        .collect()
}

fn fnv(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |h: u32, b| h.wrapping_mul(0x0100_0193) ^ u32::from(*b))
}

impl Revision {
    /// Whether the revision holds this data.
    pub fn has(&self, data: &Value) -> bool {
        let mut own = self.data.clone();
        strip(&mut own);
        own == *data
    }

    /// Returns the stored template.
    pub fn template(&self) -> Option<Value> {
        let mut template = self.data.pointer("/spec/template")?.clone();
        template.as_object_mut()?.remove("$patch");
        Some(template)
    }

    /// Renumbers the revision to make it the newest.
    pub fn renumber(&mut self, revision: i64) -> Write {
        self.revision = revision;
        Write::patch(API, RESOURCE, &self.metadata, json!({"revision": revision}))
    }

    /// Adds a label.
    pub fn label(&mut self, key: &str, value: &str) -> Write {
        self.metadata.labels.insert(key.into(), value.into());
        Write::patch(API, RESOURCE, &self.metadata, json!({"metadata": {"labels": {key: value}}}))
    }

    pub fn delete(&self) -> Write {
        Write::delete(API, RESOURCE, &self.metadata)
    }
}

/// Returns the revisions of a set from the inputs `revisions` and `orphanRevisions`, oldest first, and the writes that
/// adopt or release them.
///
/// # Errors
/// Fails if a revision cannot be parsed.
pub fn claim(
    item: &Item<'_>,
    selector: &Selector,
    owner: &OwnerReference,
) -> Result<(Vec<Revision>, Vec<Write>), String> {
    let (mut mine, mut writes) = (Vec::new(), Vec::new());
    for revision in item.input::<Revision>("revisions")? {
        if selector.matches(&revision.metadata.label_pairs()) {
            mine.push(revision);
        } else {
            writes.push(release(owner, API, RESOURCE, &revision.metadata));
        }
    }
    for revision in item.input::<Revision>("orphanRevisions")? {
        if !revision.metadata.is_being_deleted() && selector.matches(&revision.metadata.label_pairs()) {
            writes.push(adopt(owner, API, RESOURCE, &revision.metadata));
            mine.push(revision);
        }
    }
    mine.sort_by(|a, b| {
        let age = |r: &Revision| (r.revision, r.metadata.created());
        age(a).cmp(&age(b)).then_with(|| a.metadata.name.cmp(&b.metadata.name))
    });
    Ok((mine, writes))
}

/// Returns a new revision and the write that creates it. `label` is the key of the hash label.
pub fn create(
    set: &Meta,
    owner: &OwnerReference,
    template: &Value,
    revision: i64,
    collisions: i64,
    label: &str,
) -> (Revision, Write) {
    let data = data(template);
    let hash = hash(&data, collisions);
    let prefix: String = set.name.chars().take(PREFIX).collect();
    let name = format!("{prefix}-{hash}");
    let mut labels = template.pointer("/metadata/labels").cloned().unwrap_or_else(|| json!({}));
    labels[label] = json!(hash);
    let body = json!({
        "apiVersion": API, "kind": "ControllerRevision",
        "metadata": {"name": name, "namespace": set.namespace, "labels": labels, "annotations": set.annotations,
            "ownerReferences": [owner]},
        "data": data, "revision": revision,
    });
    let metadata = Meta {
        name,
        namespace: set.namespace.clone(),
        labels: [(label.to_owned(), hash)].into(),
        ..Meta::default()
    };
    let write = Write::create(API, RESOURCE, &set.namespace, body);
    (Revision { metadata, data, revision }, write)
}

/// Whether another object has the new revision's name, so that the set must increment its collision count.
pub fn is_name_taken(item: &Item<'_>) -> bool {
    let taken = item.failure.as_ref().is_some_and(|f| f.resource == RESOURCE && f.reason == "AlreadyExists");
    taken && item.attempt >= COLLISION_ATTEMPTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_fnv_in_the_safe_alphabet() {
        // The test vectors published with FNV.
        assert_eq!((fnv(b""), fnv(b"a"), fnv(b"foobar")), (0x811c_9dc5, 0x050c_5d7e, 0x31f0_b262));
        assert_ne!(hash(&json!({}), 0), hash(&json!({}), 1));
        assert!(hash(&json!({"a": "<&>"}), 0).bytes().all(|b| b"bcdfghjklmnpqrstvwxz2456789".contains(&b)));
    }

    #[test]
    fn null_and_absent_are_the_same_template() {
        let template = json!({"metadata": {"creationTimestamp": null, "labels": {"a": "b"}}, "spec": {"x": [null, {"y": null}]}});
        let revision = Revision { data: data(&template), ..Revision::default() };
        let same = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"x": [null, {}]}});
        assert!(revision.has(&data(&same)));
        assert!(!revision.has(&data(&json!({"metadata": {"labels": {"a": "b"}}}))));
        assert_eq!(revision.template(), Some(same));
    }
}
