//! A cluster with fake nodes: pods are bound to them, but never run.

use crate::api::node_without_agent;
use crate::fixture::Guard;
use crate::profile::{until_logged, with_plugins, write};
use crate::{Cluster, binary, capture};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Event, Node, Pod, ServiceAccount};
use kube::api::{ApiResource, DynamicObject, ListParams, PostParams};
use kube::{Api, Client};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The cluster and its clients. Its only custom plugin is the object `guard`.
pub struct Fleet {
    /// The cluster.
    pub cluster: Cluster,
    /// The async runtime for the client.
    pub runtime: Runtime,
    /// A client with the administrator's credentials.
    pub client: Client,
}

impl Fleet {
    /// Starts a cluster with the given number of nodes, named `fake-0` and so on.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub fn start(nodes: usize) -> Result<Self> {
        Self::on(Cluster::dev(&["--nodes=1"])?, nodes)
    }

    /// As [`Fleet::start`], in a running cluster.
    pub(crate) fn on(cluster: Cluster, nodes: usize) -> Result<Self> {
        let runtime = Runtime::new()?;
        let client = runtime.block_on(crate::api::client(&cluster))?;
        let fleet = Self { cluster, runtime, client };
        fleet.runtime.block_on(async {
            for i in 0..nodes {
                fleet.add_node(&format!("fake-{i}")).await?;
            }
            let accounts: Api<ServiceAccount> = Api::default_namespaced(fleet.client.clone());
            let end = Instant::now() + crate::TIMEOUT;
            while accounts.get_opt("default").await?.is_none() {
                ensure!(Instant::now() < end, "no service account: {}", fleet.cluster.log_tail());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok(())
        })?;
        Ok(fleet)
    }

    async fn add_node(&self, name: &str) -> Result<()> {
        let labels = json!({ "kubernetes.io/hostname": name, "fleet": "1" });
        let resources =
            json!({ "cpu": "32", "memory": "256Gi", "pods": "500", "ephemeral-storage": "500Gi" });
        let mut node = node_without_agent(name, &labels, &resources);
        node["status"]["conditions"] = json!([{ "type": "Ready", "status": "True" }]);

        let nodes: Api<Node> = Api::all(self.client.clone());
        nodes.create(&PostParams::default(), &serde_json::from_value(node)?).await?;
        Ok(())
    }

    /// The pods of the namespace `default`.
    pub fn pods(&self) -> Api<Pod> {
        Api::default_namespaced(self.client.clone())
    }

    /// Creates a pod of the class `class` that tolerates unreachable nodes.
    ///
    /// # Errors
    /// Fails if it is rejected.
    pub async fn create(&self, name: &str, class: &str) -> Result<()> {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": name, "labels": { "class": class } },
            "spec": {
                "nodeSelector": { "fleet": "1" },
                "tolerations": [{ "operator": "Exists" }],
                "automountServiceAccountToken": false,
                "terminationGracePeriodSeconds": 0,
                "containers": [{ "name": "c", "image": "none" }],
            },
        }))?;
        self.pods().create(&PostParams::default(), &pod).await?;
        Ok(())
    }

    /// Waits until a pod is bound.
    ///
    /// # Errors
    /// If the condition is not met in time.
    pub async fn bound(&self, name: &str) -> Result<()> {
        let end = Instant::now() + crate::TIMEOUT;
        loop {
            let pod = self.pods().get(name).await?;
            if pod.spec.as_ref().is_some_and(|s| s.node_name.is_some()) {
                return Ok(());
            }
            ensure!(
                Instant::now() < end,
                "{name} is not bound: {:?}; {}",
                pod.status,
                self.cluster.log_tail()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Creates the pods `<prefix>-0` and so on, each in its own class, and waits until they are bound.
    ///
    /// # Errors
    /// Fails on a timeout.
    pub fn place(&self, prefix: &str, count: usize) -> Result<()> {
        self.runtime.block_on(async {
            for i in 0..count {
                let name = format!("{prefix}-{i}");
                self.create(&name, &name).await?;
            }
            for i in 0..count {
                self.bound(&format!("{prefix}-{i}")).await?;
            }
            Ok(())
        })
    }

    /// The plugins.
    pub fn plugins(&self) -> Api<DynamicObject> {
        let resource = ApiResource {
            group: "orlop.dev".to_owned(),
            version: "v1".to_owned(),
            api_version: "orlop.dev/v1".to_owned(),
            kind: "Plugin".to_owned(),
            plural: "plugins".to_owned(),
        };
        Api::all_with(self.client.clone(), &resource)
    }

    /// Updates the Plugin object to this build, with the given rollout.
    ///
    /// # Errors
    /// Fails if the update is rejected.
    pub fn roll_out(&self, guard: &Guard, rollout: Value) -> Result<()> {
        let file = self.cluster.dir().join(format!("guard-{}.wasm", guard.version));
        fs::write(&file, guard.build()?)?;
        let source = json!({ "inline": null, "file": file });
        let mut whole = json!({ "shadow": null, "canary": null, "maximumFailures": null });
        match (&mut whole, rollout) {
            (Value::Object(whole), Value::Object(given)) => whole.extend(given),
            (whole, other) => *whole = other,
        }
        self.patch("guard", &json!({ "source": source, "digest": null, "rollout": whole }))
    }

    /// `orlop plugin`
    ///
    /// # Errors
    /// If it fails.
    pub fn plugin(&self, args: &[&str]) -> Result<String> {
        let out = capture(self.cluster.command(binary()?).arg("plugin").args(args))?;
        ensure!(out.success, "orlop plugin {args:?}: {out:?}");
        Ok(out.stdout)
    }

    /// Merges something into the `spec` of a plugin.
    ///
    /// # Errors
    /// If the request is rejected.
    pub fn patch(&self, name: &str, spec: &Value) -> Result<()> {
        let patch = json!({ "spec": spec }).to_string();
        self.cluster.kubectl(&["patch", "plugin", name, "--type=merge", "-p", &patch]).map(drop)
    }

    /// A field of the status of `guard`.
    ///
    /// # Errors
    /// If kubectl fails.
    pub fn status(&self, field: &str) -> Result<String> {
        self.cluster.jsonpath(&["plugin", "guard"], &format!("{{.status.{field}}}"))
    }

    /// Waits until `kubectl describe` shows that `guard`, in shadow, rejects the pod `shadow-0` on all three nodes.
    ///
    /// # Errors
    /// Fails on a timeout.
    pub fn until_rejection_is_described(&self) -> Result<()> {
        // An example names only one node, and the scheduler sees the nodes in any order.
        let names = |described: &str, node: &str| {
            described.contains(&format!("node {node} fits"))
                && described.contains(&format!("node {node} does not fit, and 2 more nodes differ"))
        };
        let words =
            ["PluginShadow", "filter {", "choice default/shadow-0", "bound to node fake-", "no node fits"];
        let mut described = String::new();
        crate::eventually("examples of the differences", || {
            described = self.cluster.kubectl(&["describe", "plugin", "guard"])?;
            let named = ["node-0", "fake-0", "fake-1"].into_iter().any(|node| names(&described, node));
            Ok((named && words.into_iter().all(|words| described.contains(words))).then_some(()))
        })
        .context(described)
    }

    /// Waits for a field of the status of `guard`.
    ///
    /// # Errors
    /// If the condition is not met in time.
    pub fn until(&self, field: &str, wanted: &str) -> Result<()> {
        self.cluster.wait_for(&["plugin", "guard"], &format!("{{.status.{field}}}"), wanted)
    }

    /// Installs a plugin and enables it in the profile.
    ///
    /// # Errors
    /// If it does not become active.
    pub fn install(&self, name: &str, wasm: &[u8]) -> Result<()> {
        let file = self.cluster.dir().join("plugin.wasm");
        fs::write(&file, wasm)?;
        let said = self.plugin(&["apply", &file.to_string_lossy()])?;
        ensure!(said.contains("is active"), "{said}");
        let enabled = with_plugins(&format!("{{multiPoint: {{enabled: [{{name: {name}}}]}}}}"))?;
        until_logged(&self.cluster, &format!("{name}\""), || write(&self.cluster, &enabled))
    }

    /// Checks that every pod was reported as placed exactly once.
    ///
    /// # Errors
    /// Fails if one was not.
    pub fn placed_once(&self) -> Result<()> {
        let events: Api<Event> = Api::default_namespaced(self.client.clone());
        let scheduled = ListParams::default().fields("reason=Scheduled");
        let events = self.runtime.block_on(events.list(&scheduled))?;
        let mut placed: BTreeMap<String, i32> = BTreeMap::new();
        for event in events {
            *placed.entry(event.involved_object.uid.unwrap_or_default()).or_default() +=
                event.count.unwrap_or(1);
        }
        let twice: Vec<_> = placed.iter().filter(|(_, count)| **count != 1).collect();
        ensure!(twice.is_empty(), "placed more than once: {twice:?}");
        Ok(())
    }
}
