//! Probe requests, which distinguish a plugin that fails on one request from a plugin that fails on all.
//!
//! Their verdicts are discarded. Their lists of all namespaces are empty, because a tenant could otherwise get a plugin
//! rolled back or suspended with one object that it cannot handle.

use super::chain::Link;
use super::shares::is_shared;
use super::wire;
use orlop_apimachinery::{Object, UserInfo};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_plugin::admission::Request;
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase};
use orlop_plugin_set::health::PROBE_BYTES;
use serde_json::json;
use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};

const NAME: &str = "orlop-probe";
/// The number of stored objects that are tried after one failure.
pub(super) const MAX_STORED: usize = 3;
/// The number of stored objects among which those are chosen.
const MAX_CANDIDATES: usize = 64;

/// For each phase, the first small request that a revision handled.
#[derive(Default)]
pub(super) struct KnownGood {
    mutate: OnceLock<Request>,
    validate: OnceLock<Request>,
}

impl KnownGood {
    const fn of(&self, phase: Phase) -> &OnceLock<Request> {
        match phase {
            Phase::Mutate => &self.mutate,
            Phase::Validate => &self.validate,
        }
    }

    pub(super) fn get(&self, phase: Phase) -> Option<&Request> {
        self.of(phase).get()
    }

    /// Must be called after each successful call. A Secret is never kept beyond its request.
    pub(super) fn handled(&self, manifest: &AdmissionManifest, phase: Phase, requests: &[Request]) {
        let is_suitable =
            |request: &&Request| request.resource != "secrets" && own_size(manifest, request) <= PROBE_BYTES;

        if self.get(phase).is_none()
            && let Some(request) = requests.iter().find(is_suitable)
        {
            self.of(phase).get_or_init(|| without_shared_lists(manifest, request.clone()));
        }
    }
}

/// Returns the size of a request without its lists of all namespaces.
pub(super) fn own_size(manifest: &AdmissionManifest, request: &Request) -> usize {
    let shared = manifest.context.iter().zip(&request.context).filter(|(declared, _)| is_shared(declared));
    wire::size(request) - shared.map(|(_, json)| json.len()).sum::<usize>()
}

pub(super) fn without_shared_lists(manifest: &AdmissionManifest, mut request: Request) -> Request {
    for (declared, json) in manifest.context.iter().zip(&mut request.context) {
        if is_shared(declared) {
            *json = b"[]".to_vec();
        }
    }
    request
}

/// Dry runs of the same operation on small stored objects. The most recently written come first, because the revision
/// has most likely admitted them.
pub(super) fn stored(
    link: &Link,
    like: &AdmissionRequest,
    mut objects: Vec<Arc<Object>>,
) -> Vec<AdmissionRequest> {
    objects.retain(|object| {
        object.size() <= PROBE_BYTES && link.selection.confinement.contains(object.namespace())
    });
    objects.sort_unstable_by_key(|object| Reverse(object.meta().resource_version));

    let requests = objects.iter().take(MAX_CANDIDATES).map(|object| AdmissionRequest {
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        object: (like.operation != Operation::Delete).then(|| object.to_value()),
        old_object: (like.operation != Operation::Create).then(|| Arc::clone(object)),
        ..synthetic(link, like)
    });
    requests.collect()
}

/// A small dry run of the same operation on the same resource, with nothing in it that the sender of `like` chose.
pub(super) fn synthetic(link: &Link, like: &AdmissionRequest) -> AdmissionRequest {
    let confined = link.active.namespaces().and_then(|namespaces| namespaces.first());
    let namespace = if like.namespace.is_empty() { "" } else { confined.map_or("default", String::as_str) };
    let mut object = json!({
        "apiVersion": like.gvk.api_version(),
        "kind": &*like.gvk.kind,
        "metadata": { "name": NAME, "uid": NAME, "labels": { "app": NAME }, "annotations": {} },
        "spec": {},
    });
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    let pod = json!({ "containers": [{ "name": "app", "image": NAME, "resources": {} }] });
    let template = json!({ "metadata": { "labels": { "app": NAME } }, "spec": pod });
    match &*like.gvk.kind {
        "Pod" => object["spec"] = pod,
        "Secret" => {
            object["type"] = "Opaque".into();
            object["data"] = json!({ "key": "dmFsdWU=" });
        }
        "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job" => {
            let selector = json!({ "matchLabels": { "app": NAME } });
            object["spec"] = json!({ "replicas": 1, "selector": selector, "template": template });
        }
        _ => {}
    }
    let has_old = matches!(like.operation, Operation::Update | Operation::Delete);
    AdmissionRequest {
        uid: NAME.to_owned(),
        operation: like.operation,
        gvr: like.gvr.clone(),
        gvk: like.gvk.clone(),
        subresource: like.subresource.clone(),
        namespace: namespace.to_owned(),
        name: NAME.to_owned(),
        old_object: Object::from_value(&object).ok().filter(|_| has_old).map(Arc::new),
        object: (like.operation != Operation::Delete).then_some(object),
        user: UserInfo::new(NAME, Vec::<String>::new()),
        options: json!({}),
        dry_run: true,
    }
}
