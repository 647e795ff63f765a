//! What one master writes: statuses, Events, and the objects that the nodes need.

use crate::settings::{CLASS, CONTROLLER, FRONT};
use crate::watches::{CLASSES, INGRESSES};
use crate::{Key, items, text};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::write::Reference;
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, EventRecorder, ListOptions, Occurrence, PatchType, ResourceRef,
    WriteOptions,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

const MANAGER: &str = "orlop-ingress";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Of the Role and its binding in each namespace with Secrets that nodes need.
const ROLE: &str = "system:orlop:ingress";
static ROLES: Gvr = Gvr::new("rbac.authorization.k8s.io", "v1", "roles");
static BINDINGS: Gvr = Gvr::new("rbac.authorization.k8s.io", "v1", "rolebindings");
static SLICES: Gvr = Gvr::new("discovery.k8s.io", "v1", "endpointslices");

/// What there is to say and to keep.
#[derive(Default)]
pub(crate) struct Findings {
    /// Only those that differ.
    pub(crate) statuses: Vec<(&'static Gvr, Arc<Object>, Value)>,
    /// The status of each Ingress that is ours.
    served: HashMap<Key, Value>,
    pub(crate) warnings: Vec<(Arc<Object>, &'static str, String)>,
    objects: HashMap<(&'static Gvr, Key), Value>,
}

impl Findings {
    pub(crate) fn status(&mut self, gvr: &'static Gvr, object: &Arc<Object>, old: &Value, status: Value) {
        if *gvr == INGRESSES {
            self.served.insert((object.namespace().to_owned(), object.name().to_owned()), status.clone());
        }
        if old["status"] != status {
            self.statuses.push((gvr, object.clone(), status));
        }
    }

    pub(crate) fn warn(&mut self, object: &Arc<Object>, reason: &'static str, message: String) {
        self.warnings.push((object.clone(), reason, message));
    }

    fn keep(&mut self, gvr: &'static Gvr, (namespace, name): (&str, &str), mut object: Value) {
        object["apiVersion"] = gvr.api_version().into();
        object["metadata"]["name"] = name.into();
        object["metadata"]["labels"][MANAGED_BY] = MANAGER.into();
        self.objects.insert((gvr, (namespace.to_owned(), name.to_owned())), object);
    }

    pub(crate) fn class(&mut self) {
        self.keep(
            &CLASSES,
            ("", CLASS),
            json!({ "kind": "IngressClass", "spec": { "controller": CONTROLLER } }),
        );
    }

    /// Lets these nodes, or all, read these Secrets.
    pub(crate) fn share<'a>(
        &mut self,
        secrets: impl Iterator<Item = &'a Key>,
        nodes: Option<&[Arc<Object>]>,
    ) {
        let mut by_namespace = BTreeMap::<&str, Vec<&str>>::new();
        secrets.for_each(|(namespace, name)| by_namespace.entry(namespace).or_default().push(name));
        let user =
            |node: &Arc<Object>| json!({ "kind": "User", "name": format!("system:node:{}", node.name()) });
        let subjects = nodes.map_or_else(
            || json!([{ "kind": "Group", "name": "system:nodes" }]),
            |nodes| nodes.iter().map(user).collect(),
        );
        for (namespace, names) in by_namespace {
            let rule = json!({ "apiGroups": [""], "resources": ["secrets"], "resourceNames": names, "verbs": ["list", "watch"] });
            self.keep(&ROLES, (namespace, ROLE), json!({ "kind": "Role", "rules": [rule] }));
            let role = json!({ "apiGroup": ROLES.group, "kind": "Role", "name": ROLE });
            self.keep(
                &BINDINGS,
                (namespace, ROLE),
                json!({ "kind": "RoleBinding", "roleRef": role, "subjects": subjects }),
            );
        }
    }

    /// Makes the nodes the endpoints of the Service in front of them.
    pub(crate) fn front(&mut self, service: &Value, nodes: &[(&str, IpAddr)]) {
        let ports: Value = items(&service["spec"]["ports"])
            .map(|one| json!({ "name": text(&one["name"]), "port": one["targetPort"].as_u64() }))
            .collect();
        let endpoints: Value = nodes
            .iter()
            .filter(|(_, ip)| ip.is_ipv4())
            .map(|(name, ip)| json!({ "addresses": [ip], "nodeName": name }))
            .collect();
        let labels = json!({ "kubernetes.io/service-name": FRONT.1, "endpointslice.kubernetes.io/managed-by": MANAGER });
        self.keep(
            &SLICES,
            FRONT,
            json!({
                "kind": "EndpointSlice", "metadata": { "labels": labels },
                "addressType": "IPv4", "ports": ports, "endpoints": endpoints,
            }),
        );
    }
}

pub(crate) fn warn(events: &EventRecorder, object: &Object, reason: &str, message: String) {
    let value = object.to_value();
    let about = Reference {
        api_version: text(&value["apiVersion"]).to_owned(),
        kind: text(&value["kind"]).to_owned(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        ..Reference::default()
    };
    events.record(Occurrence {
        about,
        kind: "Warning".to_owned(),
        reason: reason.to_owned(),
        message,
        at: jiff::Timestamp::now(),
        ..Occurrence::default()
    });
}

/// What was written since this master leads.
#[derive(Default)]
pub(crate) struct Reporter {
    served: HashMap<Key, Value>,
    warned: HashSet<(String, String)>,
    objects: Option<HashMap<(&'static Gvr, Key), Value>>,
}

fn options() -> WriteOptions {
    WriteOptions { field_manager: MANAGER.to_owned(), ..WriteOptions::default() }
}

impl Reporter {
    /// Has the objects looked for again, since somebody may have changed them.
    pub(crate) fn doubt(&mut self) {
        self.objects = None;
    }

    /// Writes all that can be written; the error is one of those that could not.
    pub(crate) async fn publish(
        &mut self,
        client: &dyn ApiClient,
        events: &EventRecorder,
        findings: Findings,
    ) -> Result<(), ApiError> {
        let before = std::mem::take(&mut self.warned);
        for (object, reason, message) in findings.warnings {
            let said = (object.uid().to_owned(), message.clone());
            if self.warned.insert(said.clone()) && !before.contains(&said) {
                warn(events, &object, reason, message);
            }
        }
        let mut result = self.keep(client, findings.objects).await;
        for (gvr, object, status) in findings.statuses {
            let (mut value, at) =
                (object.to_value(), ResourceRef::new(gvr, object.namespace(), object.name()));
            value["status"] = status;
            result = result.and(
                client.update(at.subresource("status"), value.to_string().into(), &options()).await.map(drop),
            );
        }
        for (key, status) in std::mem::replace(&mut self.served, findings.served)
            .into_iter()
            .filter(|(key, _)| !self.served.contains_key(key))
        {
            let patch = json!([{ "op": "test", "path": "/status", "value": status }, { "op": "add", "path": "/status/loadBalancer", "value": {} }]);
            // It fails where the Ingress is gone, or another controller has taken over.
            _ = client
                .patch(
                    ResourceRef::new(&INGRESSES, &key.0, &key.1).subresource("status"),
                    PatchType::Json,
                    patch.to_string().into(),
                    &options(),
                )
                .await;
        }
        result
    }

    async fn keep(
        &mut self,
        client: &dyn ApiClient,
        wanted: HashMap<(&'static Gvr, Key), Value>,
    ) -> Result<(), ApiError> {
        let there = match self.objects.take() {
            Some(known) => known,
            None => managed(client).await?,
        };
        let (mut result, apply) = (Ok(()), WriteOptions { force: true, ..options() });
        for ((gvr, (namespace, name)), object) in
            wanted.iter().filter(|(at, object)| there.get(*at) != Some(object))
        {
            result = result.and(
                client
                    .patch(
                        ResourceRef::new(gvr, namespace, name),
                        PatchType::Apply,
                        object.to_string().into(),
                        &apply,
                    )
                    .await
                    .map(drop),
            );
        }
        for (gvr, (namespace, name)) in there.keys().filter(|at| !wanted.contains_key(*at)) {
            result = result
                .and(client.delete(ResourceRef::new(gvr, namespace, name), &DeleteOptions::default()).await);
        }
        result.map(|()| self.objects = Some(wanted))
    }
}

async fn managed(client: &dyn ApiClient) -> Result<HashMap<(&'static Gvr, Key), Value>, ApiError> {
    let (mut all, ours) = (
        HashMap::new(),
        ListOptions { label_selector: format!("{MANAGED_BY}={MANAGER}"), ..ListOptions::default() },
    );
    for gvr in [&CLASSES, &ROLES, &BINDINGS, &SLICES] {
        let found = client.list(gvr, &ours).await?.items;
        all.extend(
            found.iter().map(|it| ((gvr, (it.namespace().to_owned(), it.name().to_owned())), Value::Null)),
        );
    }
    Ok(all)
}
