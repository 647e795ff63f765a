//! A DRA driver for a [`Cluster`] with the runc driver. It prepares any device that the test has published.
//!
//! For a device `NAME`, a container gets `/dev/NAME`, which is `/dev/zero`. For a request `REQUEST`, it gets the
//! variables `REQUEST_DEVICE`, `REQUEST_SHARE` and `REQUEST_MEMORY`, in upper case.

use crate::{Cluster, succeed};
use anyhow::{Context, Result};
use orlop_grpc::{Call, Reply, Status};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tokio::runtime::Runtime;
use tokio::sync::Mutex;

orlop_grpc::messages! {
    PluginInfo { kind: String = 1, name: String = 2, version: String = 4 }
    Request { claims: Vec<Claim> = 1 }
    Claim { uid: String = 2 }
    Response { claims: Vec<Entry> = 1 }
    Entry { uid: String = 1, result: Option<Prepared> = 2 }
    Prepared { devices: Vec<Device> = 1 }
    Device { request: String = 1, pool: String = 2, name: String = 3, cdi_name: String = 4, share_id: String = 5 }
}

/// Stops when it is dropped, and leaves its socket behind as a killed process does.
pub struct DraDriver {
    _runtime: Runtime,
}

impl DraDriver {
    /// Starts the driver `name`. Each prepared claim has a file in the cluster's directory `cdi`.
    ///
    /// # Errors
    /// If it is already running.
    pub fn start(cluster: &Cluster, name: &str) -> Result<Self> {
        let mut list_claims = cluster.command("kubectl");
        list_claims.args(["get", "--raw", "/apis/resource.k8s.io/v1/resourceclaims"]);
        let service = Service {
            name: name.to_owned(),
            cdi: cluster.dir().join("cdi"),
            list_claims: list_claims.into(),
        };
        fs::create_dir_all(&service.cdi)?;
        let socket = cluster.dir().join(format!("data/node/kubelet/plugins_registry/{name}.sock"));
        let runtime = Runtime::new()?;
        let listener = runtime.block_on(async { orlop_grpc::listen(&socket) })?;
        runtime.spawn(orlop_grpc::serve(listener, move |call| {
            tokio::task::block_in_place(|| service.respond(&call))
                .map_err(|error| Status::internal(error.to_string()))
        }));
        Ok(Self { _runtime: runtime })
    }
}

struct Service {
    name: String,
    cdi: PathBuf,
    list_claims: Mutex<Command>,
}

impl Service {
    fn respond(&self, call: &Call) -> Result<Reply> {
        if call.method == "GetInfo" {
            let (kind, version) = ("DRAPlugin".to_owned(), "v1.DRAPlugin".to_owned());
            return Ok(Reply::one(&PluginInfo { kind, name: self.name.clone(), version }));
        }
        let mut claims = Vec::new();
        for Claim { uid } in call.request::<Request>().unwrap_or_default().claims {
            let (file, mut devices) = (self.cdi.join(format!("{}-{uid}.json", self.name)), Vec::new());
            if call.method == "NodePrepareResources" {
                let edits: Vec<Value>;
                (devices, edits) = self.prepare(&uid)?.into_iter().unzip();
                let spec =
                    json!({"cdiVersion": "0.5.0", "kind": format!("{}/claim", self.name), "devices": edits});
                fs::write(file, spec.to_string())?;
            } else if file.exists() {
                fs::remove_file(file)?;
            }
            claims.push(Entry { uid, result: Some(Prepared { devices }) });
        }
        Ok(Reply::one(&Response { claims }))
    }

    /// Returns the devices of a claim, each with its CDI definition.
    fn prepare(&self, uid: &str) -> Result<Vec<(Device, Value)>> {
        let list: Value = serde_json::from_str(&succeed(&mut self.list_claims.blocking_lock())?)?;
        let claim =
            list["items"].as_array().into_iter().flatten().find(|claim| claim["metadata"]["uid"] == uid);
        let results =
            &claim.context("the claim does not exist")?["status"]["allocation"]["devices"]["results"];
        let own = results.as_array().into_iter().flatten().filter(|result| result["driver"] == self.name);
        let device = |(index, result): (usize, &Value)| {
            let [request, pool, name, share_id, memory] =
                ["/request", "/pool", "/device", "/shareID", "/consumedCapacity/memory"].map(|field| {
                    result.pointer(field).and_then(Value::as_str).unwrap_or_default().to_owned()
                });
            let env = [("DEVICE", &name), ("SHARE", &share_id), ("MEMORY", &memory)]
                .map(|(suffix, value)| format!("{}_{suffix}={value}", request.to_uppercase()));
            let edits = json!({"env": env, "deviceNodes": [{"path": format!("/dev/{name}"), "hostPath": "/dev/zero"}]});
            let cdi_name = format!("{}/claim={uid}-{index}", self.name);
            (
                Device { request, pool, name, cdi_name, share_id },
                json!({"name": format!("{uid}-{index}"), "containerEdits": edits}),
            )
        };
        Ok(own.enumerate().map(device).collect())
    }
}
