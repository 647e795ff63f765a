//! The writes of the leading master: statuses, Events, and the objects that the nodes need.

use crate::backends::Backend;
use crate::front::{self, Candidate};
use crate::hosts::CLAIMED_HOSTS;
use crate::nginx_config;
use crate::port_claims::{self, Claims};
use crate::settings::{CLASS, CONTROLLER, LOAD_BALANCER_SERVICE};
use crate::watches::{CLASSES, INGRESSES, NAMESPACES};
use crate::{Key, text};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::write::Reference;
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, EventRecorder, ListOptions, Occurrence, PatchType, ResourceRef,
    WriteOptions,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

const MANAGER: &str = "orlop-ingress";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// The name of the Role and RoleBinding in each namespace that has Secrets that nodes need.
const ROLE: &str = "system:orlop:ingress";
/// The Events with one reason that an object gets. It can have thousands of rules, each with a problem.
const MAX_WARNINGS: usize = 25;
static ROLES: Gvr = Gvr::new("rbac.authorization.k8s.io", "v1", "roles");
static BINDINGS: Gvr = Gvr::new("rbac.authorization.k8s.io", "v1", "rolebindings");
static SLICES: Gvr = Gvr::new("discovery.k8s.io", "v1", "endpointslices");

/// The statuses, warnings and managed objects that result from building the table.
#[derive(Default)]
pub(crate) struct Findings {
    /// Only the statuses that changed.
    pub(crate) statuses: Vec<(&'static Gvr, Arc<Object>, Value)>,
    /// The status of each Ingress that this controller serves.
    served: HashMap<Key, Value>,
    pub(crate) warnings: Vec<(Arc<Object>, &'static str, String)>,
    /// The positions of the `warnings` that say why requests are not served.
    pub(crate) refusals: Vec<usize>,
    /// The Namespaces whose record of their hosts has changed, with its new value.
    pub(crate) claimed_hosts: Vec<(String, Option<String>)>,
    /// The number of warnings for each object, by its address, and each reason.
    warning_counts: HashMap<(usize, &'static str), usize>,
    objects: HashMap<(&'static Gvr, Key), Value>,
    /// Each route with a Service that it points to, and the port.
    pub(crate) backends: Vec<(Arc<Object>, Key, Arc<Backend>)>,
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
        let count = self.warning_counts.entry((Arc::as_ptr(object).addr(), reason)).or_default();
        if *count < MAX_WARNINGS {
            *count += 1;
            self.warnings.push((object.clone(), reason, message));
        }
    }

    /// Warns that an object is not served as it asks, for the sake of access control. `orlop doctor` reports it too.
    pub(crate) fn refuse(&mut self, object: &Arc<Object>, reason: &'static str, message: String) {
        let position = self.warnings.len();
        self.warn(object, reason, message);
        self.refusals.extend(position..self.warnings.len());
    }

    fn keep(&mut self, gvr: &'static Gvr, (namespace, name): (&str, &str), mut object: Value) {
        object["apiVersion"] = gvr.api_version().into();
        object["metadata"]["name"] = name.into();
        object["metadata"]["labels"][MANAGED_BY] = MANAGER.into();
        self.objects.insert((gvr, (namespace.to_owned(), name.to_owned())), object);
    }

    pub(crate) fn class(&mut self, claims: &Claims, nginx_config: Option<String>) {
        let mut class = json!({ "kind": "IngressClass", "spec": { "controller": CONTROLLER } });
        if !claims.is_empty() {
            class["metadata"]["annotations"][port_claims::ANNOTATION] = json!(claims).to_string().into();
        }
        if let Some(config) = nginx_config {
            class["metadata"]["annotations"][nginx_config::ANNOTATION] = config.into();
        }
        self.keep(&CLASSES, ("", CLASS), class);
    }

    /// Grants these nodes, or all nodes, read access to these Secrets.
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

    /// Sets the nodes as the endpoints of the Service in front of them.
    pub(crate) fn front(&mut self, service: &Value, nodes: &[Candidate<'_>]) {
        let labels = json!({ "kubernetes.io/service-name": LOAD_BALANCER_SERVICE.1, "endpointslice.kubernetes.io/managed-by": MANAGER });
        for (name, ports, endpoints) in front::slices(service, nodes) {
            let slice = json!({
                "kind": "EndpointSlice", "metadata": { "labels": labels },
                "addressType": "IPv4", "ports": ports, "endpoints": endpoints,
            });
            self.keep(&SLICES, (LOAD_BALANCER_SERVICE.0, &name), slice);
        }
    }
}

pub(crate) fn warn(events: &EventRecorder, object: &Object, reason: &str, message: String) {
    let about = Reference {
        api_version: text(&object.value_at("apiVersion")).to_owned(),
        kind: text(&object.value_at("kind")).to_owned(),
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

/// Tracks what this master has written since it became the leader.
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
    /// Makes the next publish check the managed objects again, in case they were changed.
    pub(crate) fn invalidate(&mut self) {
        self.objects = None;
    }

    /// Writes as much as possible. If some writes fail, returns one of their errors.
    pub(crate) async fn publish(
        &mut self,
        client: &dyn ApiClient,
        events: &EventRecorder,
        findings: Findings,
    ) -> Result<(), ApiError> {
        let before = std::mem::take(&mut self.warned);
        for (object, reason, message) in findings.warnings {
            let declared = (object.uid().to_owned(), message.clone());
            if self.warned.insert(declared.clone()) && !before.contains(&declared) {
                warn(events, &object, reason, message);
            }
        }
        let mut result = Ok(());
        for (namespace, hosts) in findings.claimed_hosts {
            let patch = json!({ "metadata": { "annotations": { CLAIMED_HOSTS: hosts } } }).to_string();
            let at = ResourceRef::new(&NAMESPACES, "", &namespace);
            result = result.and(client.patch(at, PatchType::Merge, patch.into(), &options()).await.map(drop));
        }

        result = result.and(self.keep(client, findings.objects).await);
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
            // This fails if the Ingress is deleted or another controller has taken it over.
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
