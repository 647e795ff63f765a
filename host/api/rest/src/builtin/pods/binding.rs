//! `pods/binding`: assigns a pod to a node.
//!
//! As upstream does, this modifies the stored pod directly and bypasses the update path: no field manager is recorded,
//! and the generation does not change.

use super::topology::topology;
use crate::transaction::{Claims, Commit, Transactions};
use crate::write::{ATTEMPTS, modified};
use orlop_admission::chain::AdmissionChain;
use orlop_admission::change::{Change, DesiredObject, WriteRequest};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::{WriteQuery, resource_version};
use orlop_admission::target::Target;
use orlop_apimachinery::{Object, Status, field, raw};
use orlop_cacher::cache::{Draft, Labels, WatchCache};
use orlop_cacher::status;
use orlop_client::admission::Operation;
use orlop_registry::{at, find, set_condition};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// The content of a `Binding`.
pub struct Binding<'b> {
    node: &'b str,
    /// Empty to match any pod with the name.
    uid: &'b str,
    version: Option<u64>,
    annotations: Option<&'b Map<String, Value>>,
    labels: Option<&'b Map<String, Value>>,
}

impl<'b> Binding<'b> {
    /// Creates a binding for the pod with this UID, without labels or annotations.
    pub const fn new(node: &'b str, uid: &'b str) -> Self {
        Self { node, uid, version: None, annotations: None, labels: None }
    }

    /// Parses a request body.
    ///
    /// # Errors
    /// 400 if it names a different pod, 422 if it names no node.
    pub fn read(target: &Target<'_>, body: &'b Value) -> Result<Self, Status> {
        let named = metadata::text(body, "name");
        if !named.is_empty() && named != target.name {
            return Err(Status::bad_request(format!(
                "the name of the object ({named}) does not match the name on the URL ({})",
                target.name
            )));
        }
        let namespace = metadata::text(body, "namespace");
        if !namespace.is_empty() && namespace != target.namespace {
            return Err(Status::bad_request(
                "the namespace of the provided object does not match the namespace sent on the request",
            ));
        }
        let node = at(body, &["target", "name"]).and_then(Value::as_str).unwrap_or_default();
        let kind = at(body, &["target", "kind"]).and_then(Value::as_str).unwrap_or_default();
        let mut errors = Vec::new();
        let path = field::Path::new("target");
        if !matches!(kind, "" | "Node") {
            errors.push(field::not_supported(&path.child("kind"), kind, &["Node", "<empty>"]));
        }
        if node.is_empty() {
            errors.push(field::required(&path.child("name"), ""));
        }
        if !errors.is_empty() {
            return Err(Status::invalid("", "Binding", target.name, errors));
        }
        Ok(Self {
            node,
            uid: metadata::text(body, "uid"),
            version: resource_version(metadata::text(body, "resourceVersion"))?.filter(|v| *v != 0),
            annotations: at(body, &["metadata", "annotations"]).and_then(Value::as_object),
            labels: at(body, &["metadata", "labels"]).and_then(Value::as_object),
        })
    }

    /// The inverse of [`Binding::read`].
    fn body(&self, target: &Target<'_>) -> Value {
        let mut metadata = Map::new();
        let version = self.version.map_or_else(String::new, |version| version.to_string());
        for (key, text) in [
            ("name", target.name),
            ("namespace", target.namespace),
            ("uid", self.uid),
            ("resourceVersion", &version),
        ] {
            if !text.is_empty() {
                metadata.insert(key.to_owned(), text.into());
            }
        }
        for (key, map) in [("annotations", self.annotations), ("labels", self.labels)] {
            metadata.extend(map.map(|map| (key.to_owned(), map.clone().into())));
        }
        let node = json!({"kind": "Node", "name": self.node});
        json!({"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": node})
    }

    /// Returns why the pod cannot be bound.
    fn refusal(&self, target: &Target<'_>, pod: &Object) -> Option<Status> {
        let text = pod.bytes();
        let spec = |name| raw::member(pod.part_in(&text, "spec")?, name);
        let assigned = spec("nodeName").filter(|name| !matches!(*name, b"\"\"" | b"null"));
        let why = if !self.uid.is_empty() && self.uid != pod.uid() {
            format!(
                "Precondition failed: UID in precondition: {}, UID in object meta: {}",
                self.uid,
                pod.uid()
            )
        } else if pod.is_being_deleted() {
            format!("pod {} is being deleted, cannot be assigned to a host", target.name)
        } else if let Some(node) = assigned {
            format!("pod {} is already assigned to node {}", target.name, String::from_utf8_lossy(node))
        } else if spec("schedulingGates").is_some_and(|gates| !matches!(gates, b"[]" | b"null")) {
            format!("pod {} has non-empty .spec.schedulingGates", target.name)
        } else {
            return None;
        };
        let mut status = Status::conflict(&target.row.gvr, target.name, &why);
        status.message = format!("Operation cannot be fulfilled on pods/binding \"{}\": {why}", target.name);
        Some(status)
    }

    /// Whether the binding adds labels or annotations to the pod.
    const fn changes_metadata(&self) -> bool {
        self.labels.is_some() || self.annotations.is_some()
    }

    /// Returns the bound pod as canonical JSON without a resourceVersion. There can be thousands of bindings per
    /// second, so this does not parse the whole pod.
    fn apply(&self, pod: &Object, now: &str, topology: &Labels) -> Vec<u8> {
        let text = pod.bytes();
        let part = |name| pod.part_in(&text, name).unwrap_or(b"{}");
        let (metadata, spec) = (part("metadata"), part("spec"));
        let mut status = json!({"status": pod.value_at("status")});
        if let Some(status) = status.get_mut("status").and_then(Value::as_object_mut) {
            status.remove("nominatedNodeName");
        }
        let scheduled = |c: &&Value| c.get("type").and_then(Value::as_str) == Some("PodScheduled");
        let before = at(&status, &["status", "conditions"]).and_then(Value::as_array);
        let since = before
            .and_then(|conditions| conditions.iter().find(scheduled))
            .filter(|c| c.get("status").and_then(Value::as_str) == Some("True"))
            .and_then(|c| c.get("lastTransitionTime").and_then(Value::as_str))
            .unwrap_or(now)
            .to_owned();
        set_condition(
            &mut status,
            json!({"type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": since}),
        );
        let extended = |name, extra: Option<&Map<String, Value>>| {
            let extra = extra?;
            let mut all = pod.value_at(&format!("metadata.{name}")).as_object().cloned().unwrap_or_default();
            all.extend(extra.iter().map(|(k, v)| (k.clone(), v.clone())));
            Some(Value::Object(all).to_string().into_bytes())
        };
        let mut labels = self.labels.cloned();
        if !topology.is_empty() {
            let found = topology.iter().map(|(key, value)| (key.to_string(), Value::from(&**value)));
            labels.get_or_insert_default().extend(found);
        }
        let (annotations, labels) =
            (extended("annotations", self.annotations), extended("labels", labels.as_ref()));
        let mut changes = vec![("resourceVersion", None)];
        changes.extend(labels.iter().map(|new| ("labels", Some(new.as_slice()))));
        changes.extend(annotations.iter().map(|new| ("annotations", Some(new.as_slice()))));
        changes.sort_unstable();
        let metadata = raw::with_members(metadata, &changes);
        let node = Value::from(self.node).to_string();
        let spec = raw::with_members(spec, &[("nodeName", Some(node.as_bytes()))]);
        let status = status.get("status").unwrap_or(&Value::Null).to_string();
        let parts =
            [("metadata", Some(&*metadata)), ("spec", Some(&*spec)), ("status", Some(status.as_bytes()))];
        raw::with_members(&text, &parts)
    }
}

/// Assigns pods to nodes.
pub struct Bindings {
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) admission: Arc<AdmissionChain>,
    pub(crate) transactions: Arc<Transactions>,
}

impl Bindings {
    /// Handles a POST to the `bindings` collection, whose body names the pod.
    pub async fn create(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        body: &Value,
        query: &WriteQuery,
    ) -> Result<Status, Status> {
        let pods = find("", "v1", "pods").ok_or_else(status::no_such_path)?;
        let name = metadata::text(body, "name");
        let pod = Target { row: pods, name, subresource: pods.subresource("binding"), ..*target };
        self.bind(cx, &pod, &Binding::read(&pod, body)?, query).await
    }

    /// Binds a pod.
    pub async fn bind(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        binding: &Binding<'_>,
        query: &WriteQuery,
    ) -> Result<Status, Status> {
        self.transactions.fence.repeat(cx, || self.admit_and_bind(cx, target, binding, query)).await
    }

    async fn admit_and_bind(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        binding: &Binding<'_>,
        query: &WriteQuery,
    ) -> Result<Status, Status> {
        let version = Some(self.transactions.fence.version(cx));
        let admitted = self.admission.admit_binding(cx, target, || binding.body(target), query).await?;
        let admitted = admitted.as_ref().map(|body| Binding::read(target, body)).transpose()?;
        let binding = admitted.as_ref().unwrap_or(binding);
        let (now, topology) = (cx.timestamp(), topology(&self.cache, binding.node));
        let cacher = self.cache.require(target.row)?;
        let declared = cacher.fields();
        let mut current = cacher.get(&target.key());
        let mut fresh = false;
        for _ in 0..ATTEMPTS {
            if current.is_none() && !fresh {
                current = self.cache.read_from_store(target.row, target.namespace, target.name).await?;
                fresh = true;
            }
            let entry = current.as_ref().ok_or_else(|| target.not_found())?;
            let revision = entry.object().meta().resource_version;
            let refused = binding.refusal(target, entry.object()).or_else(|| {
                binding.version.is_some_and(|wanted| wanted != revision).then(|| modified(target))
            });
            match refused {
                None => {}
                Some(refused) if fresh => return Err(refused),
                // The cached pod may be stale, so decide based on the store.
                Some(_) => {
                    current = None;
                    continue;
                }
            }
            let json = binding.apply(entry.object(), &now, &topology);
            let draft = if binding.changes_metadata() || self.admission.admits(target, Operation::Update) {
                let pod = serde_json::from_slice(&json).map_err(|e| Status::internal(e.to_string()))?;
                let write = WriteRequest { change: Change::Bind, before: Some(entry.object()), query };
                let desired = DesiredObject { object: pod, kind: WriteKind::Update };
                let pod = self.admission.admit(cx, target, &write, desired).await?;
                Draft::new(&pod, Some(declared))
            } else {
                let changed = [("spec.nodeName", binding.node), ("status.nominatedNodeName", "")];
                Draft::rewritten(entry, &json, declared, &changed).map(|draft| draft.labelled(&topology))
            };
            if query.dry_run {
                return Ok(bound());
            }
            let draft = draft.map_err(|e| status::from_storage(&e))?;
            match self.transactions.commit(target, draft, revision, Claims::default(), version).await? {
                Commit::Done(_) => return Ok(bound()),
                Commit::Lost(_) if binding.version.is_some() => return Err(modified(target)),
                Commit::Taken => {}
                Commit::Lost(latest) => {
                    current = latest;
                    fresh = true;
                }
            }
        }
        Err(modified(target))
    }
}

fn bound() -> Status {
    let mut done = status::success(None);
    done.code = 201;
    done
}
