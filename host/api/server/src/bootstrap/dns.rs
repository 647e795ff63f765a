//! The Service `kube-system/kube-dns`, which every node serves locally.
//!
//! It has no selector and a single endpoint: an address that is local to each node. This works for any cluster size and
//! needs no tracking of live nodes. The masters create the Service and its EndpointSlice, and recreate them if they are
//! deleted. A Service that a user created, or that has gained a selector, is left alone and routes only to its own
//! endpoints.
//!
//! The Service does not block another DNS server. Helm may adopt it for the release `coredns`, no field manager owns
//! the fields that a manifest sets, and a new Service in `kube-system` that requests its IP replaces it.

use orlop_apimachinery::{Gvr, Reason};
use orlop_client::{Api, ApiClient, ApiError, DeleteOptions, DynamicApi};
use orlop_rest::builtin::services::dns::{FIELD_MANAGER, LABEL, NAME, NAMESPACE, is_own};
use orlop_types::resources::{ENDPOINT_SLICES, SERVICES};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The label that names the manager of an EndpointSlice.
const MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "dns.orlop.dev";
/// The metadata that lets Helm adopt an object. The release name is the one in the instructions of the CoreDNS chart.
const ADOPTION: [(&str, &str, &str); 3] = [
    ("labels", "app.kubernetes.io/managed-by", "Helm"),
    ("annotations", "meta.helm.sh/release-name", "coredns"),
    ("annotations", "meta.helm.sh/release-namespace", NAMESPACE),
];
/// How often the masters reconcile the Service.
const PERIOD: Duration = Duration::from_secs(5);
/// The delay after a step that needs a follow-up.
const STEP: Duration = Duration::from_millis(100);

struct ClusterDns {
    client: Arc<dyn ApiClient>,
    /// The address of the nodes' DNS server, or `None` if it is disabled.
    at: Option<SocketAddr>,
}

fn service(at: SocketAddr) -> Value {
    // The EndpointSlice has the nodes' port. The target port applies once a chart adds a selector.
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 53, "protocol": protocol, "targetPort": 53});
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": NAME, "namespace": NAMESPACE, "labels": {"k8s-app": NAME, LABEL: "nodes"}},
        "spec": {
            "type": "ClusterIP", "clusterIP": at.ip().to_string(), "clusterIPs": [at.ip().to_string()],
            "ports": [port("dns", "UDP"), port("dns-tcp", "TCP")],
        },
    });
    adoptable(service)
}

/// Returns the Service with the changes that let a chart or manifest take it over. Metadata that a user has set is
/// kept.
fn adoptable(mut service: Value) -> Value {
    for (part, key, value) in ADOPTION {
        if service["metadata"][part][key].is_null() {
            service["metadata"][part][key] = value.into();
        }
    }
    // Server-side apply would report conflicts with every field that the creation made ours.
    let managers = service.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
    for entry in managers.into_iter().flatten().filter(|entry| entry["manager"] == FIELD_MANAGER) {
        entry["fieldsV1"] = json!({"f:metadata": {"f:labels": {format!("f:{LABEL}"): {}}}});
    }
    service
}

fn slice(at: SocketAddr, service_uid: &Value) -> Value {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": at.port(), "protocol": protocol});
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {
            "name": NAME, "namespace": NAMESPACE,
            "labels": {"kubernetes.io/service-name": NAME, MANAGER_LABEL: MANAGER},
            "ownerReferences": [{
                "apiVersion": "v1", "kind": "Service", "name": NAME, "uid": service_uid, "controller": true,
            }],
        },
        "addressType": if at.is_ipv4() { "IPv4" } else { "IPv6" },
        "endpoints": [{"addresses": [at.ip().to_string()], "conditions": {"ready": true}}],
        "ports": [port("dns", "UDP"), port("dns-tcp", "TCP")],
    })
}

impl ClusterDns {
    /// Objects are not decoded, because an update must send all their fields back.
    fn api<'a>(&'a self, resource: &'a Gvr) -> DynamicApi<'a> {
        Api::dynamic(&*self.client, resource, NAMESPACE).with_field_manager(FIELD_MANAGER)
    }

    async fn get(&self, gvr: &Gvr) -> Result<Option<Value>, ApiError> {
        Ok(self.api(gvr).get_opt(NAME).await?.map(|object| object.to_value()))
    }

    /// Creates an object, unless another master has already created it.
    async fn create(&self, gvr: &Gvr, object: &Value) -> Result<(), ApiError> {
        match self.api(gvr).create(object).await {
            Err(error) if !error.is(Reason::AlreadyExists) => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the object that was just read, but not one that has replaced it.
    async fn delete(&self, gvr: &Gvr, seen: &Value) -> Result<(), ApiError> {
        let uid = seen["metadata"]["uid"].as_str().unwrap_or_default();
        self.api(gvr).delete_with(NAME, &DeleteOptions::if_uid(uid)).await.map(drop)
    }

    /// Makes the built-in Service [`adoptable`]. An update that changes fields makes them ours, so it may take two.
    async fn offer(&self, mut service: Value) -> Result<(), ApiError> {
        for _ in 0..2 {
            let wanted = adoptable(service.clone());
            if wanted == service {
                break;
            }
            match self.api(&SERVICES).replace(NAME, &wanted).await {
                Ok(stored) => service = stored.to_value(),
                Err(error) if error.is_conflict() || error.is_not_found() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reconciles the Service. Returns whether it was already correct.
    async fn reconcile(&self) -> Result<bool, ApiError> {
        let found = self.get(&SERVICES).await?;
        let desired = self.at.map(service);
        let Some(found) = found else {
            return match desired {
                Some(service) => self.create(&SERVICES, &service).await.map(|()| false),
                None => Ok(true),
            };
        };
        let own = is_own(&found);
        if own && desired.is_none_or(|desired| desired["spec"]["clusterIP"] != found["spec"]["clusterIP"]) {
            return self.delete(&SERVICES, &found).await.map(|()| false);
        }
        let desired = self.at.filter(|_| own).map(|at| slice(at, &found["metadata"]["uid"]));
        let same = |slice: &Value, desired: &Value| {
            let owner = |slice: &Value| slice["metadata"]["ownerReferences"][0]["uid"].clone();
            let places = |slice: &Value| {
                (slice["endpoints"][0]["addresses"].clone(), slice["ports"][0]["port"].clone())
            };
            owner(slice) == owner(desired) && places(slice) == places(desired)
        };
        match (self.get(&ENDPOINT_SLICES).await?, desired) {
            (None, Some(desired)) => self.create(&ENDPOINT_SLICES, &desired).await.map(|()| false),
            (Some(slice), Some(desired)) if same(&slice, &desired) => self.offer(found).await.map(|()| true),
            (Some(slice), _) if slice["metadata"]["labels"][MANAGER_LABEL] == MANAGER => {
                self.delete(&ENDPOINT_SLICES, &slice).await.map(|()| false)
            }
            _ => Ok(true),
        }
    }

    async fn keep(self, cancel: CancellationToken) {
        let mut said = false;
        while !cancel.is_cancelled() {
            let Some(done) = cancel.run_until_cancelled(self.reconcile()).await else { return };
            if let (Err(error), false) = (&done, said) {
                tracing::warn!(%error, namespace = NAMESPACE, name = NAME, "cannot write the built-in DNS Service, retrying; this is expected while another Service has its address");
            }
            said = done.is_err();
            let pause = if matches!(done, Ok(false)) { STEP } else { PERIOD };
            let _ = cancel.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }
}

/// Reconciles the Service until the server is cancelled.
pub(super) async fn run(client: Arc<dyn ApiClient>, at: Option<SocketAddr>, cancel: CancellationToken) {
    ClusterDns { client, at }.keep(cancel).await;
}
