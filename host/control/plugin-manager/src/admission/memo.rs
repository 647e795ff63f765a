//! Verdicts that a plugin gave before.
//!
//! A plugin whose manifest says `memoize` promises that an allowing verdict depends on nothing but what
//! [`key`] reads. Pods of one workload are equal in what plugins read of them, so most requests of a busy
//! cluster are answered here, without a call. Refusals are never remembered.
//!
//! A memory belongs to one linked revision with one configuration, and goes with it.

use super::chain::{Chain, Link};
use super::context::{self, Place, Prefetched};
use super::{namespaces, wire};
use bytes::Bytes;
use json_patch::{Patch, PatchOperation};
use orlop_client::admission::{AdmissionRequest, Verdict};
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::sync::Arc;

/// Verdicts of one plugin; when there are more, it starts anew.
const MOST: usize = 1024;
/// Bytes that they take, about; the same.
const BYTES: usize = 8 << 20;

/// What a verdict is remembered by.
pub(super) type Key = [u8; 32];

/// An allowing verdict.
pub(super) struct Known {
    /// Touches nothing that names the object.
    pub(super) patch: Option<Patch>,
    pub(super) warnings: Vec<String>,
    /// Bytes that it takes, about.
    weight: usize,
}

impl Known {
    /// `None` where the patch has to be checked against each object.
    pub(super) fn new(patch: &[u8], warnings: &[String]) -> Option<Arc<Self>> {
        let patch: Option<Patch> = match patch {
            [] => None,
            patch => Some(serde_json::from_slice(patch).ok()?),
        };
        if patch.as_ref().is_some_and(|p| wire::may_rename(p) || p.iter().any(carries)) {
            return None;
        }
        let operations = patch.iter().flat_map(|p| &p.0).map(weigh_operation);
        let weight = operations.chain(warnings.iter().map(String::len)).sum();
        Some(Arc::new(Self { patch, warnings: warnings.to_vec(), weight }))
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

/// Whether an operation takes something from elsewhere in the object: how much depends on the object, and where it
/// fails the library cannot give back what it took. All others it takes back.
const fn carries(operation: &PatchOperation) -> bool {
    matches!(operation, PatchOperation::Move(_) | PatchOperation::Copy(_))
}

/// See the module.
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
        if known.weight > BYTES {
            return;
        }
        let mut verdicts = self.verdicts.lock();
        if verdicts.known.len() >= MOST || verdicts.weight + known.weight > BYTES {
            *verdicts = Verdicts::default();
        }
        verdicts.weight += known.weight;
        if let Some(before) = verdicts.known.insert(key, known) {
            verdicts.weight -= before.weight;
        }
    }
}

/// All of a request that a plugin may depend on who promises to forget the rest: not its name in a namespace,
/// its seed and its attributes.
pub(super) fn key(
    phase: Phase,
    manifest: &AdmissionManifest,
    request: &AdmissionRequest,
    context: &[Bytes],
) -> Key {
    let mut hash = Sha256::new();
    let mut part = |bytes: &[u8]| {
        hash.update((bytes.len() as u64).to_le_bytes());
        hash.update(bytes);
    };
    part(&[u8::from(phase == Phase::Mutate), u8::from(request.dry_run)]);
    for text in [
        request.operation.as_str(),
        &request.gvr.group,
        &request.gvr.version,
        &request.gvr.resource,
        &request.subresource,
        &request.gvk.kind,
        &request.namespace,
        if request.namespace.is_empty() { &request.name } else { "" },
    ] {
        part(text.as_bytes());
    }
    part(&wire::object(manifest, request));
    part(&wire::old_object(manifest, request));
    for context in context {
        part(context);
    }
    hash.finalize().into()
}

/// The key of a request whose context objects were looked up before; `None` where the plugin has to be asked.
pub(super) fn prefetched_key(
    link: &Link,
    at: usize,
    phase: Phase,
    request: &AdmissionRequest,
    prefetched: &Prefetched,
) -> Option<Key> {
    // What a candidate is compared with must be decided now. Workers see to a Namespace that could not be looked up.
    if link.trial.is_some() || link.selection.has_namespaces() {
        return None;
    }
    let manifest = link.manifest().filter(|m| m.memoize)?;
    let context = manifest.context.iter().enumerate();
    let context =
        context.map(|(i, declared)| context::prefetched(prefetched, Place::Active(at), i, declared, request));
    Some(key(phase, manifest, request, &context.collect::<Option<Vec<_>>>()?))
}

/// Whether an object was looked up and is not there without which the plugin has nothing to say, or the namespace
/// is not selected.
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

/// What the validating plugins said to an equal request; `None` where one of them has to be asked.
pub(super) fn validated(
    chain: &Chain,
    request: &AdmissionRequest,
    prefetched: &Prefetched,
) -> Option<Verdict> {
    let mut verdict = Verdict::allow();
    for (at, link) in chain.matching(Phase::Validate, request) {
        if is_idle(link, at, request, prefetched) {
            continue;
        }
        let known = link.memo.get(&prefetched_key(link, at, Phase::Validate, request, prefetched)?)?;
        if known.patch.is_some() {
            return None;
        }
        wire::add_warnings(&link.active, &known.warnings, &mut verdict);
    }
    Some(verdict)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;
    use orlop_apimachinery::{Gvk, Gvr, Object};
    use orlop_client::admission::Operation;
    use serde_json::{Value, json};

    fn request() -> AdmissionRequest {
        AdmissionRequest {
            uid: "1".into(),
            operation: Operation::Create,
            gvr: Gvr::new("", "v1", "pods"),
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
        super::key(phase, &manifest, request, &context)
    }

    #[test]
    fn what_a_verdict_may_depend_on_makes_the_key() {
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
            AdmissionRequest { gvr: Gvr::new("", "v1", "nodes"), ..request() },
            AdmissionRequest { gvk: Gvk::new("", "v1", "Node"), ..request() },
            AdmissionRequest { subresource: "status".into(), ..request() },
        ] {
            assert_ne!(key(Phase::Mutate, &other, &["null"]), base);
        }
        assert_ne!(key(Phase::Mutate, &request(), &["{}"]), base);
        assert_ne!(key(Phase::Mutate, &request(), &[]), base);
    }

    #[test]
    fn objects_of_the_cluster_are_told_apart_by_their_names() {
        let of = |name: &str| AdmissionRequest { namespace: String::new(), name: name.into(), ..request() };
        assert_ne!(key(Phase::Validate, &of("a"), &[]), key(Phase::Validate, &of("b"), &[]));
    }

    #[test]
    fn what_is_remembered_is_bounded_by_its_bytes() {
        let memo = Memo::default();
        let known = |bytes: usize| {
            let patch = json!([{ "op": "add", "path": "/metadata/annotations", "value": "x".repeat(bytes) }]);
            Known::new(patch.to_string().as_bytes(), &[]).unwrap()
        };
        let key = |i: u8| [i; 32];
        for i in 0..20 {
            memo.put(key(i), known(1 << 20));
            let verdicts = memo.verdicts.lock();
            let weight: usize = verdicts.known.values().map(|k| k.weight).sum();
            assert!(weight == verdicts.weight && weight <= BYTES, "{weight}");
            assert!(weight >= verdicts.known.len() << 20, "{weight}");
        }
        assert!(memo.get(&key(19)).is_some() && memo.get(&key(0)).is_none());
        memo.put(key(19), known(10));
        memo.put(key(20), known(BYTES));
        assert!(memo.get(&key(20)).is_none(), "nothing else would find room");
        assert!(memo.get(&key(19)).is_some_and(|k| k.weight < 1000));
        // Many small values take more than their text.
        let patch = json!([{ "op": "add", "path": "/spec/x", "value": vec![0; 1000] }]);
        assert!(Known::new(patch.to_string().as_bytes(), &[]).unwrap().weight > 10_000);
    }

    #[test]
    fn a_patch_that_may_rename_or_fail_by_halves_is_not_remembered() {
        let known = |patch: &str| Known::new(patch.as_bytes(), &[]);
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
