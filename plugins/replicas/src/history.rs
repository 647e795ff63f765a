//! ControllerRevisions: the templates that a DaemonSet or StatefulSet had, by which `kubectl rollout undo` brings them
//! back.
//!
//! Source of the behaviour: `k8s.io/kubernetes/pkg/controller/history`. The hash in a name is upstream's of StatefulSets.

use crate::ownership::{adopt, release};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Item, Meta, OwnerReference, Write};
use serde::Deserialize;
use serde_json::{Value, json};

const API: &str = "apps/v1";
const RESOURCE: &str = "controllerrevisions";
/// Longest part of a revision's name that is its owner's.
const PREFIX: usize = 223;
/// Failures in a row after which a name counts as taken. What is there already, made a moment ago by another master, is in
/// the cache by then.
const TIMEOUT: u32 = 3;

/// A ControllerRevision.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Revision {
    pub metadata: Meta,
    /// The patch that gives its owner this revision's template back.
    pub data: Value,
    pub revision: i64,
}

/// The patch that gives a set this template back.
pub fn data(template: &Value) -> Value {
    let mut template = template.clone();
    strip(&mut template);
    template["$patch"] = json!("replace");
    json!({"spec": {"template": template}})
}

/// Removes nulls: whether a field is null or absent is no difference.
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

/// Short, stable, free of words: FNV-1 over the data and the number of collisions, in the alphabet of Kubernetes'
/// generated names.
fn hash(data: &Value, collisions: i64) -> String {
    const ALPHABET: [u8; 27] = *b"bcdfghjklmnpqrstvwxz2456789";
    // As Go writes JSON.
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
    /// Whether it is the one of this data.
    pub fn has(&self, data: &Value) -> bool {
        let mut own = self.data.clone();
        strip(&mut own);
        own == *data
    }

    /// The template that it keeps.
    pub fn template(&self) -> Option<Value> {
        let mut template = self.data.pointer("/spec/template")?.clone();
        template.as_object_mut()?.remove("$patch");
        Some(template)
    }

    /// Makes it the newest one again.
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

/// The revisions of a set in the inputs `revisions` and `orphanRevisions`, oldest first, with the writes that adopt and
/// release.
///
/// # Errors
/// Where one of them cannot be read.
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

/// A new revision, and the write that creates it. `label` is the label that has its hash.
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

/// Whether the name of a new revision is that of another object, so that the set must count a collision.
pub fn is_name_taken(item: &Item<'_>) -> bool {
    let taken = item.failure.as_ref().is_some_and(|f| f.resource == RESOURCE && f.reason == "AlreadyExists");
    taken && item.attempt >= TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_fnv_in_letters_that_form_no_words() {
        // The author's test vectors.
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
