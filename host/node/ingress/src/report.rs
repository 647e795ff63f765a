//! The writes of the leading master: statuses, Events, and the objects that the nodes need.

use crate::Key;
use crate::backends::Backend;
use crate::front::{self, Candidate};
use crate::hosts::CLAIMED_HOSTS;
use crate::nginx_config;
use crate::port_claims::{self, Claims};
use crate::settings::{CLASS, CONTROLLER, LOAD_BALANCER_SERVICE};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::write::Reference;
use orlop_client::{Api, ApiClient, ApiError, DynamicApi, EventRecorder, ListOptions, Occurrence, Patch};
use orlop_types::core::v1::{Namespace, Service};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::networking::v1::Ingress;
use orlop_types::resources::{ENDPOINT_SLICES, INGRESS_CLASSES, INGRESSES, ROLE_BINDINGS, ROLES};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

const MANAGER: &str = "orlop-ingress";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// The name of the Role and RoleBinding in each namespace that has Secrets that nodes need.
const ROLE: &str = "system:orlop:ingress";
/// The Events with one reason that an object gets. It can have thousands of rules, each with a problem.
const MAX_WARNINGS: usize = 25;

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
    pub(crate) fn status(&mut self, gvr: &'static Gvr, object: &Arc<Object>, status: Value) {
        if *gvr == INGRESSES {
            self.served.insert((object.namespace().to_owned(), object.name().to_owned()), status.clone());
        }

        // The write replaces the whole status, so fields that no type knows count too.
        if object.value_at("status") != status {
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

    fn keep(&mut self, gvr: &'static Gvr, (namespace, name): (&str, &str), object: Value) {
        self.objects.insert((gvr, (namespace.to_owned(), name.to_owned())), object);
    }

    pub(crate) fn class(&mut self, claims: &Claims, nginx_config: Option<String>) {
        let mut annotations = BTreeMap::new();
        if !claims.is_empty() {
            annotations.insert(port_claims::ANNOTATION.to_owned(), json!(claims).to_string());
        }
        if let Some(config) = nginx_config {
            annotations.insert(nginx_config::ANNOTATION.to_owned(), config);
        }

        let annotations = Some(annotations).filter(|all| !all.is_empty());
        let class = json!({
            "apiVersion": INGRESS_CLASSES.api_version(),
            "kind": "IngressClass",
            "metadata": ObjectMeta { annotations, ..managed_metadata(CLASS, &[]) },
            "spec": { "controller": CONTROLLER },
        });
        self.keep(&INGRESS_CLASSES, ("", CLASS), class);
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

        let metadata = managed_metadata(ROLE, &[]);
        for (namespace, names) in by_namespace {
            let rule = json!({ "apiGroups": [""], "resources": ["secrets"], "resourceNames": names, "verbs": ["list", "watch"] });
            let role = json!({ "apiVersion": ROLES.api_version(), "kind": "Role", "metadata": metadata, "rules": [rule] });
            self.keep(&ROLES, (namespace, ROLE), role);

            let binding = json!({
                "apiVersion": ROLE_BINDINGS.api_version(),
                "kind": "RoleBinding",
                "metadata": metadata,
                "roleRef": { "apiGroup": ROLES.group, "kind": "Role", "name": ROLE },
                "subjects": subjects,
            });
            self.keep(&ROLE_BINDINGS, (namespace, ROLE), binding);
        }
    }

    /// Sets the nodes as the endpoints of the Service in front of them.
    pub(crate) fn front(&mut self, service: &Service, nodes: &[Candidate<'_>]) {
        let labels = [
            ("kubernetes.io/service-name", LOAD_BALANCER_SERVICE.1),
            ("endpointslice.kubernetes.io/managed-by", MANAGER),
        ];
        for (name, ports, endpoints) in front::slices(service, nodes) {
            let slice = json!({
                "apiVersion": ENDPOINT_SLICES.api_version(),
                "kind": "EndpointSlice",
                "metadata": managed_metadata(&name, &labels),
                "addressType": "IPv4",
                "ports": ports,
                "endpoints": endpoints,
            });
            self.keep(&ENDPOINT_SLICES, (LOAD_BALANCER_SERVICE.0, &name), slice);
        }
    }
}

/// Returns the metadata of a managed object, which has the label by which a new leader finds it.
fn managed_metadata(name: &str, labels: &[(&str, &str)]) -> ObjectMeta {
    let labels = labels.iter().copied().chain([(MANAGED_BY, MANAGER)]);
    ObjectMeta {
        name: Some(name.to_owned()),
        labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()),
        ..ObjectMeta::default()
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
        let namespaces = Api::<Namespace>::all(client).with_field_manager(MANAGER);
        for (namespace, hosts) in findings.claimed_hosts {
            let patch = Patch::merge(json!({ "metadata": { "annotations": { CLAIMED_HOSTS: hosts } } }));
            result = result.and(namespaces.patch(&namespace, patch).await.map(drop));
        }

        result = result.and(self.keep(client, findings.objects).await);

        for (gvr, object, status) in findings.statuses {
            // The resourceVersion protects the entries that other controllers have written meanwhile.
            let mut value = object.to_value();
            value["status"] = status;
            let api = DynamicApi::dynamic(client, gvr, object.namespace()).with_field_manager(MANAGER);
            result = result.and(api.subresource("status").replace(object.name(), &value).await.map(drop));
        }

        let mut released = std::mem::replace(&mut self.served, findings.served);
        released.retain(|key, _| !self.served.contains_key(key));
        for ((namespace, name), status) in released {
            let patch = Patch::json(json!([
                { "op": "test", "path": "/status", "value": status },
                { "op": "add", "path": "/status/loadBalancer", "value": {} },
            ]));
            // This fails if the Ingress is deleted or another controller has taken it over.
            _ = Api::<Ingress>::namespaced(client, &namespace)
                .with_field_manager(MANAGER)
                .patch_status(&name, patch)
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

        let mut result = Ok(());
        for ((gvr, (namespace, name)), object) in
            wanted.iter().filter(|(at, object)| there.get(*at) != Some(object))
        {
            let api = DynamicApi::dynamic(client, gvr, namespace).with_field_manager(MANAGER);
            result = result.and(api.apply(name, object).await.map(drop));
        }

        for (gvr, (namespace, name)) in there.keys().filter(|at| !wanted.contains_key(*at)) {
            result = result.and(DynamicApi::dynamic(client, gvr, namespace).delete(name).await.map(drop));
        }
        result.map(|()| self.objects = Some(wanted))
    }
}

async fn managed(client: &dyn ApiClient) -> Result<HashMap<(&'static Gvr, Key), Value>, ApiError> {
    let ours = ListOptions::labels(format!("{MANAGED_BY}={MANAGER}"));

    let mut all = HashMap::new();
    for gvr in [&INGRESS_CLASSES, &ROLES, &ROLE_BINDINGS, &ENDPOINT_SLICES] {
        let found = DynamicApi::dynamic(client, gvr, "").list_matching(&ours).await?;
        all.extend(
            found.iter().map(|it| ((gvr, (it.namespace().to_owned(), it.name().to_owned())), Value::Null)),
        );
    }
    Ok(all)
}
