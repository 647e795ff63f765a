//! DRA with a mock driver.

use super::{Cluster, PODS};
use crate::dra::drivers::Drivers;
use crate::dra::slices::SliceWiper;
use crate::dra::{Dra, wire};
use crate::events::Recorder;
use crate::pod_resources::ListResponse;
use crate::registration::PluginInfo;
use futures::{StreamExt, stream};
use orlop_grpc::{Call, Client, Reply, Status};
use orlop_testkit::eventually;
use orlop_types::resources::{RESOURCE_CLAIMS, RESOURCE_SLICES};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

#[derive(Default)]
struct State {
    /// `+CLAIM` for each preparation, and `-CLAIM` for its reversal.
    calls: Vec<String>,
    unprepare_error: &'static str,
}

/// Never responds about the claim `hung`, and reports the device `d` as unhealthy.
struct Driver {
    state: Arc<Mutex<State>>,
    client: Client,
    _server: AbortOnDropHandle<()>,
}

impl Driver {
    fn start(c: &Cluster, socket: &str) -> Self {
        let (socket, state) =
            (c.config.kubelet_dir.join("plugins_registry").join(socket), Arc::<Mutex<State>>::default());
        let shared = state.clone();
        let server = orlop_grpc::serve(orlop_grpc::listen(&socket).unwrap(), move |call| {
            respond(&call, &mut shared.lock())
        });
        Self { state, client: Client::new(socket), _server: AbortOnDropHandle::new(tokio::spawn(server)) }
    }

    fn calls(&self) -> String {
        self.state.lock().calls.join(" ")
    }
}

fn respond(call: &Call, state: &mut State) -> Result<Reply, Status> {
    let wire::Claim { uid, name, .. } =
        call.request::<wire::Request>().unwrap_or_default().claims.pop().unwrap_or_default();
    let (pool_name, device_name) = ("p".to_owned(), "d".to_owned());
    Ok(match call.method.as_str() {
        "GetInfo" => Reply::one(&PluginInfo {
            kind: "DRAPlugin".into(),
            name: "gpu.test".into(),
            endpoint: String::new(),
            supported_versions: vec!["v1beta1.DRAPlugin".into()],
        }),
        "NodePrepareResources" => {
            state.calls.push(format!("+{name}"));
            let device = wire::Device {
                pool_name,
                device_name,
                cdi_device_ids: vec!["gpu.test/gpu=d".into()],
                ..Default::default()
            };
            let result = Some(wire::PrepareResult { devices: vec![device], error: String::new() });
            let response = wire::PrepareResponse { claims: vec![wire::PrepareEntry { uid, result }] };
            if name == "hung" { Reply::many(stream::pending::<()>()) } else { Reply::one(&response) }
        }
        "NodeUnprepareResources" => {
            state.calls.extend(state.unprepare_error.is_empty().then(|| format!("-{name}")));
            let result = Some(wire::UnprepareResult { error: state.unprepare_error.into() });
            Reply::one(&wire::UnprepareResponse { claims: vec![wire::UnprepareEntry { uid, result }] })
        }
        "NodeWatchResources" => {
            let device = Some(wire::DeviceIdentifier { pool_name, device_name });
            let devices = vec![wire::DeviceHealth {
                device,
                health: 2,
                message: "too hot".into(),
                health_check_timeout_seconds: 3600,
            }];
            Reply::many(stream::iter([wire::HealthResponse { devices }]).chain(stream::pending()))
        }
        _ => Reply::one(&()),
    })
}

fn spec(claim: &str) -> Value {
    json!({
        "resourceClaims": [{"name": "gpu", "resourceClaimName": claim}],
        "containers": [{"name": "c", "image": "busybox:1", "resources": {"claims": [{"name": "gpu"}]}}],
    })
}

fn allocate(c: &Cluster, claim: &str, device: &str, pod_uid: &str) {
    let results = json!([{"request": "r", "driver": "gpu.test", "pool": "p", "device": device}]);
    let claim = json!({
        "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": claim, "namespace": "default"},
        "status": {"allocation": {"devices": {"results": results}}, "reservedFor": [{"uid": pod_uid}]},
    });
    c.api.put(&RESOURCE_CLAIMS, claim).unwrap();
}

#[tokio::test]
async fn a_pod_is_not_terminal_until_its_claim_is_unprepared() {
    let mut c = Cluster::new();
    let driver = Driver::start(&c, "a.sock");
    driver.state.lock().unprepare_error = "busy";
    allocate(&c, "x", "d", &c.create("a", spec("x")));
    c.create("stranger", spec("x"));
    c.start();
    c.until_ready("a").await;
    c.until_event("FailedPrepareDynamicResources", "is not allowed to use ResourceClaim x").await;
    c.until_event("DeviceUnhealthy", "Device gpu.test/gpu=d of claim:gpu is unhealthy: too hot").await;
    c.api.modify(&PODS, "default", "a", |pod| pod["spec"]["activeDeadlineSeconds"] = json!(0)).unwrap();
    c.until_event("FailedUnprepareDynamicResources", "busy").await;
    let container = |pod: &Value| pod["status"]["containerStatuses"][0].clone();
    let pod =
        c.until("a", "the container exits", |pod| container(pod)["state"]["terminated"].is_object()).await;
    assert_eq!(pod["status"]["phase"], "Running");
    driver.state.lock().unprepare_error = "";
    let pod = c.until("a", "the pod fails", |pod| pod["status"]["phase"] == "Failed").await;
    assert_eq!(container(&pod)["allocatedResourcesStatus"][0]["resources"][0]["health"], "Unhealthy");
    assert_eq!(driver.calls(), "+x -x");
}

#[tokio::test]
async fn a_hung_call_does_not_block_a_pod_with_an_extended_resource() {
    let mut c = Cluster::new();
    let driver = Driver::start(&c, "a.sock");
    allocate(&c, "hung", "other", &c.create("stuck", spec("hung")));
    c.start();
    eventually("the call", || driver.calls() == "+hung").await.unwrap();
    let resource = "deviceclass.resource.kubernetes.io/gpu";
    let mapping = json!({"containerName": "c", "resourceName": resource, "requestName": "r"});
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "namespace": "default"},
        "spec": {"nodeName": "node-a", "containers": [{"name": "c", "image": "busybox:1", "resources": {"requests": {resource: "1"}}}]},
        "status": {"extendedResourceClaimStatus": {"resourceClaimName": "x", "requestMappings": [mapping]}},
    });
    allocate(&c, "x", "d", c.api.put(&PODS, pod).unwrap().uid());
    c.until_ready("a").await;
    let exporter = Client::new(c.config.kubelet_dir.join("pod-resources/kubelet.sock"));
    let list: ListResponse =
        exporter.call("/v1.PodResourcesLister/List", &(), Duration::from_secs(60)).await.unwrap();
    let claim =
        &list.pod_resources.iter().find(|pod| pod.name == "a").unwrap().containers[0].dynamic_resources[0];
    assert_eq!([&claim.claim_name, &claim.claim_resources[0].device_name], ["x", "d"]);
}

#[tokio::test]
async fn the_device_of_a_deleted_pod_is_unprepared_before_it_is_reused() {
    let mut c = Cluster::new();
    let driver = Driver::start(&c, "a.sock");
    driver.state.lock().unprepare_error = "busy";
    let claims = c.config.root_dir.join("claims");
    std::fs::create_dir_all(&claims).unwrap();
    std::fs::write(claims.join("old.json"), include_str!("../../testdata/format-1/claim.json")).unwrap();
    allocate(&c, "new", "d", &c.create("a", spec("new")));
    c.start();
    c.until_event("FailedPrepareDynamicResources", "device gpu.test/p/d is still prepared").await;
    driver.state.lock().unprepare_error = "";
    c.until_ready("a").await;
    assert_eq!(driver.calls(), "-old +new");
}

#[tokio::test]
async fn a_claim_is_prepared_once_for_each_boot_by_the_newest_endpoint() {
    let c = Cluster::new();
    allocate(&c, "x", "d", "uid");
    let pod =
        serde_json::from_value(json!({"metadata": {"namespace": "default"}, "spec": spec("x")})).unwrap();
    let (drivers, old, new) =
        (Drivers::new(Arc::default()), Driver::start(&c, "a.sock"), Driver::start(&c, "b.sock"));
    let [_old, newest] =
        [&old, &new].map(|d| drivers.register("gpu.test".into(), "v1.DRAPlugin", d.client.clone()));
    let boot = async |id: &str| {
        Dra::load(&c.config.root_dir, id.into(), c.client(), drivers.clone())
            .prepare(&pod, "uid")
            .await
            .unwrap();
        [old.calls(), new.calls()]
    };
    new.client.connect().await.unwrap();
    assert_eq!([boot("1").await, boot("1").await], [["", "+x"]; 2]);
    drop(newest);
    assert_eq!(boot("2").await, ["+x", "+x"]);
}

#[tokio::test]
async fn only_this_nodes_slices_of_stopped_drivers_are_deleted() {
    let c = Cluster::new();
    for (name, node, driver) in
        [("kept", "node-a", "gpu.test"), ("other", "node-b", "dead"), ("wiped", "node-a", "dead")]
    {
        let slice = json!({
            "apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": name},
            "spec": {"nodeName": node, "driver": driver},
        });
        c.api.put(&RESOURCE_SLICES, slice).unwrap();
    }
    let (drivers, driver) = (Drivers::new(Arc::default()), Driver::start(&c, "a.sock"));
    driver.client.connect().await.unwrap();
    let _alive = drivers.register("gpu.test".into(), "v1.DRAPlugin", driver.client.clone());
    let _dead = drivers.register("dead".into(), "v1.DRAPlugin", Client::new(c.dir.path().join("dead.sock")));
    let recorder = Recorder::new(c.client(), "node-a", Default::default()).0;
    tokio::time::pause();
    tokio::spawn(SliceWiper { node_name: "node-a".into(), client: c.client(), drivers, recorder }.run());
    for wanted in [&["kept", "other", "wiped"][..], &["kept", "other"]] {
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(
            c.api.peek_all(&RESOURCE_SLICES).iter().map(|slice| slice.name()).collect::<Vec<_>>(),
            wanted
        );
    }
}
