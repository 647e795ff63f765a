//! A cluster without a server: [`MemoryApi`], the controllers, and a node that runs every pod at once.

use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiResource, WatchEvent, WatchOptions};
use orlop_controller_manager::{
    ControllerInstance, ControllerManager, ControllerPlugin, ControllerSpec, Declaration, Grant,
    ManagerOptions, PluginFailure,
};
use orlop_sdk::controller::{Controller, serve};
use orlop_testkit::MemoryApi;
use orlop_types::resources::{DEPLOYMENTS, EVENTS, PODS, REPLICA_SETS, REPLICATION_CONTROLLERS};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

type Make = fn(&[u8]) -> Result<Box<dyn Controller>, String>;

/// A plugin that runs natively, through the same bytes as on WebAssembly.
struct Native {
    declaration: Declaration,
    make: Make,
    config: Vec<u8>,
}

struct Instance(Box<dyn Controller>);

impl ControllerPlugin for Native {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        Ok(Box::new(Instance((self.make)(&self.config).map_err(PluginFailure::Invalid)?)))
    }
}

impl ControllerInstance for Instance {
    fn reconcile(&mut self, request: &[u8], _items: usize) -> Result<Vec<u8>, PluginFailure> {
        serve(self.0.as_ref(), request).map_err(PluginFailure::Invalid)
    }
}

/// A plugin with the permissions of its manifest.
pub(crate) fn plugin<C: Controller>(manifest: &str, config: &str) -> ControllerSpec {
    let manifest: Value = serde_json::from_str(manifest).unwrap();
    let grants: Vec<Grant> = serde_json::from_value(manifest["permissions"].clone()).unwrap();
    let plugin = Native {
        declaration: Declaration::parse(&manifest["controller"]).unwrap(),
        make: |config| C::new(config).map(|c| Box::new(c) as Box<dyn Controller>),
        config: config.as_bytes().to_vec(),
    };
    ControllerSpec::new(Arc::new(plugin), grants)
}

/// Resources of the test cluster.
pub(crate) fn resources() -> Vec<ApiResource> {
    let resource = |group, resource, kind, namespaced| {
        MemoryApi::describe(&Gvr::new(group, "v1", resource), kind, namespaced)
    };
    vec![
        resource("", "pods", "Pod", true),
        resource("", "services", "Service", true),
        resource("", "endpoints", "Endpoints", true),
        resource("", "configmaps", "ConfigMap", true),
        resource("", "secrets", "Secret", true),
        resource("", "serviceaccounts", "ServiceAccount", true),
        resource("", "replicationcontrollers", "ReplicationController", true),
        resource("", "events", "Event", true),
        resource("", "namespaces", "Namespace", false),
        resource("", "nodes", "Node", false),
        resource("apps", "deployments", "Deployment", true),
        resource("apps", "replicasets", "ReplicaSet", true),
        resource("apps", "statefulsets", "StatefulSet", true),
        resource("apps", "daemonsets", "DaemonSet", true),
        resource("apps", "controllerrevisions", "ControllerRevision", true),
        resource("", "persistentvolumeclaims", "PersistentVolumeClaim", true),
        resource("", "persistentvolumes", "PersistentVolume", false),
        resource("storage.k8s.io", "storageclasses", "StorageClass", false),
        resource("storage.k8s.io", "csidrivers", "CSIDriver", false),
        resource("storage.k8s.io", "volumeattachments", "VolumeAttachment", false),
        resource("storage.k8s.io", "volumeattributesclasses", "VolumeAttributesClass", false),
        resource("resource.k8s.io", "resourceclaims", "ResourceClaim", true),
        resource("resource.k8s.io", "resourceclaimtemplates", "ResourceClaimTemplate", true),
        resource("resource.k8s.io", "resourceslices", "ResourceSlice", false),
        resource("policy", "poddisruptionbudgets", "PodDisruptionBudget", true),
        resource("rbac.authorization.k8s.io", "clusterroles", "ClusterRole", false),
        resource("rbac.authorization.k8s.io", "rolebindings", "RoleBinding", true),
        resource("discovery.k8s.io", "endpointslices", "EndpointSlice", true),
        resource("networking.k8s.io", "networkpolicies", "NetworkPolicy", true),
        resource("orlop.dev", "plugins", "Plugin", false),
        resource("coordination.k8s.io", "leases", "Lease", true),
    ]
}

pub(crate) struct Cluster {
    pub(crate) api: MemoryApi,
    pub(crate) manager: ControllerManager,
    cancel: CancellationToken,
    manager_task: JoinHandle<()>,
    node: JoinHandle<()>,
    /// How far the controllers' clock is ahead of the real one, in milliseconds.
    skipped: Arc<AtomicI64>,
}

impl Cluster {
    /// Starts the given controllers, and a node.
    pub(crate) fn start(specs: Vec<ControllerSpec>) -> Self {
        Self::over(MemoryApi::new(), specs, true)
    }

    /// Starts on an existing API.
    pub(crate) fn over(api: MemoryApi, specs: Vec<ControllerSpec>, with_node: bool) -> Self {
        api.serve(resources());
        Self::serving(api, specs, with_node)
    }

    /// Starts on an API whose discovery is already set up.
    pub(crate) fn serving(api: MemoryApi, specs: Vec<ControllerSpec>, with_node: bool) -> Self {
        Self::through(api.client(), api, specs, with_node)
    }

    /// Starts controllers that reach the API through `client`.
    pub(crate) fn through(
        client: Arc<dyn ApiClient>,
        api: MemoryApi,
        specs: Vec<ControllerSpec>,
        with_node: bool,
    ) -> Self {
        let cancel = CancellationToken::new();
        let clients = move |_user: &str| -> Arc<dyn ApiClient> { client.clone() };

        let skipped = Arc::new(AtomicI64::new(0));
        let mut options = ManagerOptions::new("test");
        let real_clock = options.clock;
        let offset = skipped.clone();
        options.clock = Arc::new(move || real_clock() + offset.load(Ordering::Relaxed));

        let manager = ControllerManager::new(Arc::new(clients), options);
        for spec in specs {
            manager.apply(spec);
        }
        let manager_task = tokio::spawn(manager.clone().run(cancel.clone()));
        let node = if with_node { tokio::spawn(run_pods(api.clone())) } else { tokio::spawn(async {}) };
        Self { api, manager, cancel, manager_task, node, skipped }
    }

    /// Stops the manager in an orderly way.
    pub(crate) async fn stop(self) {
        self.node.abort();
        self.cancel.cancel();
        self.manager_task.await.unwrap();
    }

    /// Drops the manager as `kill -9` would: at its next await.
    pub(crate) async fn kill(self) -> MemoryApi {
        self.node.abort();
        self.manager_task.abort();
        let _ = self.manager_task.await;
        self.api
    }

    pub(crate) fn pods(&self) -> Vec<Value> {
        self.api.peek_all(&PODS).iter().map(|p| p.to_value()).collect()
    }

    /// Waits until `holds` is true, and prints the workloads on timeout.
    pub(crate) async fn until(&self, what: &str, holds: impl FnMut() -> bool) {
        if let Err(error) = orlop_testkit::eventually(what, holds).await {
            for gvr in [&DEPLOYMENTS, &REPLICA_SETS, &REPLICATION_CONTROLLERS, &PODS, &EVENTS] {
                for object in self.api.peek_all(gvr) {
                    eprintln!("{}", String::from_utf8_lossy(&object.bytes()));
                }
            }
            eprintln!("{:#?}", self.manager.status());
            panic!("{error}");
        }
    }

    /// Like [`Self::until`], but the controllers' clock and tokio's run about twenty times as fast.
    ///
    /// A paused clock would skip to the timeout of a call while the controller runs on its own thread.
    pub(crate) async fn fast_forward_until(&self, what: &str, holds: impl FnMut() -> bool) {
        const STEP_MILLIS: u16 = 200;
        let fast_forward = async {
            loop {
                tokio::time::sleep(Duration::from_millis(10)).await;
                self.skipped.fetch_add(STEP_MILLIS.into(), Ordering::Relaxed);
                tokio::time::pause();
                let advanced = tokio::time::advance(Duration::from_millis(STEP_MILLIS.into()));
                // The first poll moves the clock, which must not stay paused across an await.
                let _ = futures::FutureExt::now_or_never(advanced);
                tokio::time::resume();
            }
        };
        tokio::select! {
            () = self.until(what, holds) => {}
            () = fast_forward => {}
        }
    }

    /// Merges fields into the object `resource/name`, creating it if necessary.
    pub(crate) fn set(&self, at: &str, fields: Value) {
        let (resource, namespace, name) = locate(at);
        let merge = |object: &mut Value| orlop_apimachinery::patch::merge_patch(object, &fields);
        if self.api.modify(&resource.gvr, namespace, name, merge).is_none() {
            let mut object = json!({"apiVersion": resource.gvr.api_version(), "kind": resource.gvk.kind,
                "metadata": {"namespace": namespace, "name": name}});
            merge(&mut object);
            self.api.put(&resource.gvr, object).unwrap();
        }
    }

    /// Returns a field of `resource/name`, or null.
    pub(crate) fn get(&self, at: &str, pointer: &str) -> Value {
        let (resource, namespace, name) = locate(at);
        value(self.api.peek(&resource.gvr, namespace, name)).pointer(pointer).cloned().unwrap_or_default()
    }

    pub(crate) async fn delete(&self, at: &str) {
        let (resource, namespace, name) = locate(at);
        let options = orlop_client::DeleteOptions { grace_period_seconds: Some(0), ..Default::default() };
        self.api
            .delete(orlop_client::ResourceRef::new(&resource.gvr, namespace, name), &options)
            .await
            .unwrap();
    }

    /// Waits until a field has a value.
    pub(crate) async fn becomes(&self, at: &str, pointer: &str, wanted: impl Into<Value>) {
        let wanted = wanted.into();
        self.until(&format!("{at} has {wanted} at {pointer}"), || self.get(at, pointer) == wanted).await;
    }

    /// Waits for an Event.
    pub(crate) async fn await_event(&self, reason: &str, part: &str) {
        self.until(part, || {
            self.events(reason).iter().any(|e| e["message"].as_str().unwrap().contains(part))
        })
        .await;
    }

    pub(crate) fn events(&self, reason: &str) -> Vec<Value> {
        let all = self.api.peek_all(&EVENTS);
        all.iter().map(|e| e.to_value()).filter(|e| e["reason"] == reason).collect()
    }
}

/// Resource, namespace and name of `resource/name` or `resource/namespace/name`.
fn locate(at: &str) -> (ApiResource, &str, &str) {
    let (resource, name) = at.split_once('/').unwrap();
    let resource = resources().into_iter().find(|one| one.gvr.resource == resource).unwrap();
    let namespace = if resource.namespaced { "default" } else { "" };
    let (namespace, name) = name.split_once('/').unwrap_or((namespace, name));
    (resource, namespace, name)
}

pub(crate) fn value(object: Option<Arc<Object>>) -> Value {
    object.map(|o| o.to_value()).unwrap_or_default()
}

/// Binds every pod, to its requested node if any, reports it ready, and completes pod deletions.
pub(crate) async fn run_pods(api: MemoryApi) {
    use futures::StreamExt;
    let options = WatchOptions { send_initial_events: true, ..WatchOptions::default() };
    let mut stream = api.watch(&PODS, &options).await.unwrap();
    let mut address = 1u32;
    while let Some(Ok(event)) = stream.next().await {
        let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event else { continue };
        if pod.is_being_deleted() {
            let options = orlop_client::DeleteOptions { grace_period_seconds: Some(0), ..Default::default() };
            // Like a kubelet, retry a delete that hits an injected fault. No test injects this many.
            for _ in 0..32 {
                let at = orlop_client::ResourceRef::new(&PODS, pod.namespace(), pod.name());
                if !api.delete(at, &options).await.is_err_and(|error| !error.is_not_found()) {
                    break;
                }
            }
            continue;
        }
        let known = pod.to_value();
        if known.pointer("/status/podIP").is_some() {
            continue;
        }
        address += 1;
        api.modify(&PODS, pod.namespace(), pod.name(), |pod| {
            let wanted = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0/matchFields/0/values/0";
            pod["spec"]["nodeName"] = pod.pointer(wanted).cloned().unwrap_or_else(|| json!("node-1"));
            pod["status"] = json!({
                "phase": "Running",
                "podIP": format!("10.0.{}.{}", address / 250, address % 250),
                "podIPs": [{"ip": format!("10.0.{}.{}", address / 250, address % 250)}],
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            });
        });
    }
}
