//! A cluster with a kubelet, and the Helm release `orlop` in it.

use anyhow::{Context, Result};
use orlop_tests::attach::{Cluster, NAMESPACE};
use orlop_tests::install::conda;
use orlop_tests::kubernetes::Kubelet;
use orlop_tests::{artifact, binary, eventually, repository, succeed, within};
use serde_json::Value;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Helm 3 upgrades with a three-way merge, and Helm 4 with server-side apply.
#[derive(Clone, Copy)]
pub(super) enum Helm {
    V3,
    V4,
}

impl Helm {
    pub(super) fn program(self) -> Result<PathBuf> {
        let version = match self {
            Self::V3 => "3.19",
            Self::V4 => "4.2",
        };
        Ok(conda(&format!("helm-{version}"), &[&format!("kubernetes-helm={version}")])?.join("bin/helm"))
    }
}

pub(super) struct Release {
    kubelet: Kubelet,
    pub(super) cluster: Cluster,
}

impl Release {
    /// Starts the node, and builds the chart and its image from the binary under test.
    pub(super) fn prepare(mut cluster: Cluster) -> Result<Self> {
        let kubelet = Kubelet::start(&cluster.control_plane, &[])?;
        cluster.control_plane.start_proxy()?;

        let test_image = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?;
        let xtask = test_image.with_file_name("../debug/orlop-xtask");
        succeed(Command::new(xtask).arg("test-chart").arg(binary()?).arg(cluster.dir()))?;
        kubelet.import(
            &cluster.dir().join(format!("orlop-{VERSION}-linux-{}.oci.tar", std::env::consts::ARCH)),
        )?;
        Ok(Self { kubelet, cluster })
    }

    pub(super) fn helm(&self, helm: Helm, args: &[&str]) -> Result<String> {
        succeed(self.command(helm.program()?).args(args).args(["--namespace", NAMESPACE]))
    }

    /// Installs or upgrades the release, and waits for its rollout.
    pub(super) fn deploy(&self, helm: Helm, args: &[&str]) -> Result<()> {
        let chart = format!("orlop-{VERSION}.tgz");
        let values = repository().join("tests/acceptance/tests/attach/chart/values.yaml");
        let common = ["upgrade", "--install", "orlop", &chart, "--values", &values.to_string_lossy()];
        self.helm(helm, &[&common, args].concat())?;

        self.kubectl(&["rollout", "status", "deployment", "--timeout=3m", "--namespace", NAMESPACE])?;
        self.wait_until_ready()
    }

    /// Gives the release's image a second tag.
    pub(super) fn tag_image(&self, tag: &str) -> Result<()> {
        let [from, to] = [VERSION, tag].map(|tag| format!("localhost/orlop:{tag}"));
        self.kubelet.ctr(&["images", "tag", &from, &to])
    }

    pub(super) fn replicas(&self) -> Result<Vec<Value>> {
        self.list(&format!("/api/v1/namespaces/{NAMESPACE}/pods"))
    }

    pub(super) fn wait_until_ready(&self) -> Result<()> {
        // Each new pod compiles all example plugins.
        within(Duration::from_secs(300), "exactly two replicas, both ready", || {
            let pods = self.replicas()?;
            let is_ready = |pod: &Value| pod["status"]["containerStatuses"][0]["ready"] == true;
            Ok((pods.len() == 2 && pods.iter().all(is_ready)).then_some(()))
        })
    }

    /// The pod that holds the scheduler's Lease.
    pub(super) fn leader(&self) -> Result<Value> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/orlop-scheduler");
        eventually("a leader", || {
            let holder = self.get(&path)?["spec"]["holderIdentity"].to_string();
            let is_holder =
                |pod: &Value| pod["metadata"]["name"].as_str().is_some_and(|name| holder.contains(name));
            Ok(self.replicas()?.into_iter().find(is_holder))
        })
    }

    pub(super) fn signal(&self, pod: &Value, signal: &str) -> Result<()> {
        let id = pod["status"]["containerStatuses"][0]["containerID"]
            .as_str()
            .context("the pod has no container")?;
        self.kubelet.ctr(&["tasks", "kill", "--signal", signal, id.trim_start_matches("containerd://")])
    }

    /// The state and the logs of the replicas, for the message of a failure.
    pub(super) fn describe(&self) -> String {
        let commands = [
            "get pods,leases",
            "get events --field-selector=type=Warning",
            "logs --selector=app.kubernetes.io/name=orlop --tail=25",
        ];
        let outputs = commands.map(|line| {
            let args: Vec<_> = line.split(' ').chain(["--namespace", NAMESPACE]).collect();
            self.kubectl(&args).unwrap_or_else(|error| error.to_string())
        });
        outputs.join("\n")
    }
}

impl Deref for Release {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}
