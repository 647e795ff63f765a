//! A cache of verdicts.
//!
//! A plugin whose manifest sets `memoize` promises that an allowing verdict depends only on what [`key`] reads. Pods of
//! one workload agree on the fields that plugins read, so most requests in a busy cluster are answered from here
//! without a call. A plugin that reports its reads gets its keys from [`super::reuse`] instead.
//!
//! Each cache belongs to one linked revision with one configuration, and is dropped with it.

use super::chain::Link;
use super::context::{self, Place, Prefetched};
use super::namespaces;
use super::wire::{self, Projection};
use bytes::Bytes;
use json_patch::{Patch, PatchOperation};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::admission::{Message, Outcome, Verdict};
use orlop_plugin::manifest::admission::Phase;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::sync::Arc;

/// The maximum number of verdicts per plugin. The cache is cleared when it is full.
const MAX_ENTRIES: usize = 1024;
/// The approximate maximum size in bytes, above which the cache is also cleared.
const MAX_BYTES: usize = 8 << 20;

/// The cache key of a verdict.
pub(super) type Key = [u8; 32];

/// A cached verdict.
pub(super) struct Known {
    pub(super) verdict: Verdict,
    /// Its patch, which does not touch the object's identity.
    pub(super) patch: Option<Patch>,
    /// The approximate size in bytes.
    weight: usize,
}

impl Known {
    /// Returns `None` for a failure, and if the patch must be validated against each object.
    pub(super) fn new(verdict: &Verdict) -> Option<Arc<Self>> {
        let (Outcome::Allow(json) | Outcome::Deny(json) | Outcome::Ask(json)) = &verdict.outcome else {
            return None;
        };
        let patch: Option<Patch> = match verdict.patch() {
            [] => None,
            patch => Some(serde_json::from_slice(patch).ok()?),
        };
        if patch.as_ref().is_some_and(|p| wire::may_rename(p) || p.iter().any(carries)) {
            return None;
        }

        let operations = patch.iter().flat_map(|p| &p.0).map(weigh_operation);
        let weight = json.len() + operations.chain(verdict.messages.iter().map(Message::size)).sum::<usize>();
        Some(Arc::new(Self { verdict: verdict.clone(), patch, weight }))
    }
}

fn weigh_operation(operation: &PatchOperation) -> usize {
    let value = match operation {
        PatchOperation::Add(add) => wire::weigh(&add.value),
        PatchOperation::Replace(replace) => wire::weigh(&replace.value),
        PatchOperation::Test(test) => wire::weigh(&test.value),
        PatchOperation::Remove(_) | PatchOperation::Move(_) | PatchOperation::Copy(_) => 0,
    };
    size_of::<PatchOperation>() + operation.path().as_str().len() + value
}

/// Whether an operation copies or moves a value within the object. Its cost depends on the object, and the library
/// cannot undo it on failure, unlike all other operations.
const fn carries(operation: &PatchOperation) -> bool {
    matches!(operation, PatchOperation::Move(_) | PatchOperation::Copy(_))
}

/// The verdict cache of one plugin.
#[derive(Default)]
pub(super) struct Memo {
    verdicts: Mutex<Verdicts>,
}

#[derive(Default)]
struct Verdicts {
    known: HashMap<Key, Arc<Known>>,
    weight: usize,
}

impl Memo {
    pub(super) fn get(&self, key: &Key) -> Option<Arc<Known>> {
        self.verdicts.lock().known.get(key).cloned()
    }

    pub(super) fn put(&self, key: Key, known: Arc<Known>) {
        if known.weight > MAX_BYTES {
            return;
        }
        let mut verdicts = self.verdicts.lock();
        if verdicts.known.len() >= MAX_ENTRIES || verdicts.weight + known.weight > MAX_BYTES {
            *verdicts = Verdicts::default();
        }
        verdicts.weight += known.weight;
        if let Some(before) = verdicts.known.insert(key, known) {
            verdicts.weight -= before.weight;
        }
    }
}

/// Hashes everything that a memoizing plugin may depend on. This excludes the name of a namespaced object, the seed and
/// the attributes.
pub(super) fn key(
    phase: Phase,
    request: &AdmissionRequest,
    projection: &Projection,
    context: &[Bytes],
) -> Key {
    let mut key = KeyBuilder::new(phase, request);
    key.add(&[u8::from(request.dry_run)]);
    key.add(request.namespace.as_bytes());
    key.add(if request.namespace.is_empty() { request.name.as_bytes() } else { b"" });
    key.add(&projection.object);
    key.add(&projection.old_object);
    for context in context {
        key.add(context);
    }
    key.finish()
}

/// Hashes the parts of a key.
pub(super) struct KeyBuilder(Sha256);

impl KeyBuilder {
    /// Begins with what every verdict depends on.
    pub(super) fn new(phase: Phase, request: &AdmissionRequest) -> Self {
        let mut key = Self(Sha256::new());
        key.add(&[u8::from(phase == Phase::Mutate)]);
        for text in [
            request.operation.as_str(),
            &request.gvr.group,
            &request.gvr.version,
            &request.gvr.resource,
            &request.subresource,
            &request.gvk.kind,
        ] {
            key.add(text.as_bytes());
        }
        key
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.0.update((bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
    }

    pub(super) fn finish(self) -> Key {
        self.0.finalize().into()
    }
}

/// Returns the prefetched context of a plugin whose verdict may be cached, or `None` if a worker must handle it.
pub(super) fn prefetched_context(
    link: &Link,
    at: usize,
    request: &AdmissionRequest,
    prefetched: &Prefetched,
) -> Option<Vec<Bytes>> {
    // A candidate needs a fresh verdict to compare with. Workers handle a Namespace that could not be looked up.
    if link.trial.is_some() || !namespaces::is_known(link, Place::Active(at), request, prefetched) {
        return None;
    }
    let context = link.manifest()?.context.iter().enumerate();
    context
        .map(|(i, declared)| context::prefetched(prefetched, Place::Active(at), i, declared, request))
        .collect()
}

/// Whether the plugin is skipped, because a required context object does not exist or the namespace is not selected.
pub(super) fn is_idle(link: &Link, at: usize, request: &AdmissionRequest, prefetched: &Prefetched) -> bool {
    if link.trial.is_none() && namespaces::is_left_out(link, Place::Active(at), request, prefetched) {
        return true;
    }
    let context = link.manifest().into_iter().flat_map(|m| &m.context).enumerate();
    link.trial.is_none()
        && context.filter(|(_, declared)| declared.required).any(|(i, declared)| {
            context::prefetched(prefetched, Place::Active(at), i, declared, request)
                .is_some_and(|json| declared.is_missing(&json))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;
    use orlop_apimachinery::{Gvk, Object};
    use orlop_client::admission::Operation;
    use orlop_types::resources::{NODES, PODS};
    use serde_json::{Value, json};

    fn allowing(patch: &str) -> Option<Arc<Known>> {
        Known::new(&Verdict { outcome: Outcome::Allow(patch.into()), messages: Vec::new() })
    }

    fn request() -> AdmissionRequest {
        AdmissionRequest {
            uid: "1".into(),
            operation: Operation::Create,
            gvr: PODS.clone(),
            gvk: Gvk::new("", "v1", "Pod"),
            subresource: String::new(),
            namespace: "a".into(),
            name: "p".into(),
            object: Some(json!({"spec": {}})),
            old_object: None,
            user: UserInfo::master("me"),
            options: Value::Null,
            dry_run: false,
        }
    }

    fn key(phase: Phase, request: &AdmissionRequest, context: &[&'static str]) -> Key {
        let manifest = json!({"phases": ["mutate"], "rules": [], "projection": ["spec"], "oldObject": true});
        let manifest = serde_json::from_value(manifest).unwrap();
        let context: Vec<Bytes> = context.iter().map(|c| Bytes::from_static(c.as_bytes())).collect();
        super::key(phase, request, &Projection::of(&manifest, request), &context)
    }

    #[test]
    fn the_key_covers_everything_that_a_verdict_may_depend_on() {
        let base = key(Phase::Mutate, &request(), &["null"]);
        let same = AdmissionRequest {
            name: "q".into(),
            uid: "2".into(),
            user: UserInfo::master("you"),
            options: json!({}),
            object: Some(json!({"spec": {}, "status": {"unseen": 1}})),
            ..request()
        };
        assert_eq!(key(Phase::Mutate, &same, &["null"]), base);
        assert_ne!(key(Phase::Validate, &request(), &["null"]), base);
        let old = Object::from_value(&json!({"metadata": {"name": "p"}, "spec": {}})).unwrap();
        for other in [
            AdmissionRequest { operation: Operation::Update, ..request() },
            AdmissionRequest { namespace: "b".into(), ..request() },
            AdmissionRequest { dry_run: true, ..request() },
            AdmissionRequest { object: Some(json!({"spec": {"a": 1}})), ..request() },
            AdmissionRequest { object: None, ..request() },
            AdmissionRequest { old_object: Some(Arc::new(old)), ..request() },
            AdmissionRequest { gvr: NODES.clone(), ..request() },
            AdmissionRequest { gvk: Gvk::new("", "v1", "Node"), ..request() },
            AdmissionRequest { subresource: "status".into(), ..request() },
        ] {
            assert_ne!(key(Phase::Mutate, &other, &["null"]), base);
        }
        assert_ne!(key(Phase::Mutate, &request(), &["{}"]), base);
        assert_ne!(key(Phase::Mutate, &request(), &[]), base);
    }

    #[test]
    fn cluster_scoped_objects_are_keyed_by_name() {
        let of = |name: &str| AdmissionRequest { namespace: String::new(), name: name.into(), ..request() };
        assert_ne!(key(Phase::Validate, &of("a"), &[]), key(Phase::Validate, &of("b"), &[]));
    }

    #[test]
    fn the_cache_is_bounded_in_bytes() {
        let memo = Memo::default();
        let known = |bytes: usize| {
            let patch = json!([{ "op": "add", "path": "/metadata/annotations", "value": "x".repeat(bytes) }]);
            allowing(&patch.to_string()).unwrap()
        };
        let key = |i: u8| [i; 32];
        for i in 0..20 {
            memo.put(key(i), known(1 << 20));
            let verdicts = memo.verdicts.lock();
            let weight: usize = verdicts.known.values().map(|k| k.weight).sum();
            assert!(weight == verdicts.weight && weight <= MAX_BYTES, "{weight}");
            assert!(weight >= verdicts.known.len() << 20, "{weight}");
        }
        assert!(memo.get(&key(19)).is_some() && memo.get(&key(0)).is_none());
        memo.put(key(19), known(10));
        memo.put(key(20), known(MAX_BYTES));
        assert!(memo.get(&key(20)).is_none(), "nothing else would find room");
        assert!(memo.get(&key(19)).is_some_and(|k| k.weight < 1000));
        // Many small values use more memory than their JSON.
        let patch = json!([{ "op": "add", "path": "/spec/x", "value": vec![0; 1000] }]);
        assert!(allowing(&patch.to_string()).unwrap().weight > 10_000);
    }

    #[test]
    fn a_patch_that_may_rename_or_partly_fail_is_not_cached() {
        let known = allowing;
        assert!(known("").is_some_and(|k| k.patch.is_none()));
        assert!(known(r#"[{"op":"add","path":"/spec/x","value":1}]"#).is_some());
        for path in ["", "/metadata", "/metadata/name", "/kind"] {
            assert!(known(&format!(r#"[{{"op":"add","path":"{path}","value":{{}}}}]"#)).is_none(), "{path}");
        }
        assert!(known(r#"[{"op":"move","path":"/spec/x","from":"/metadata/name"}]"#).is_none());
        for op in ["move", "copy"] {
            let patch = format!(r#"[{{"op":"{op}","path":"/spec/x","from":"/spec/y"}}]"#);
            assert!(known(&patch).is_none(), "{op}");
        }
        assert!(known("nonsense").is_none());
    }
}
