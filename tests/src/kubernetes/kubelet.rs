//! A kubelet and its containerd. They have their own mount and PID namespaces, so nothing outlives them.

use super::{ControlPlane, Server, without_proxy};
use crate::containerd::Containerd;
use crate::{NetNs, Running, artifact, eventually, succeed};
use anyhow::{Context, Result, bail};
use serde_json::json;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub const NODE: &str = "node-1";

pub struct Kubelet {
    directory: PathBuf,
    process: Running,
    containerd: Containerd,
    namespaces: Namespaces,
}

struct Namespaces(Running);

impl Namespaces {
    fn create(netns: &NetNs, directory: &Path) -> Result<Self> {
        let mut command = netns.command("unshare");
        command.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh"]);
        command.args(["-c", include_str!("host.sh"), "host.sh"]).arg(directory);

        let namespaces = Self(Running(command.spawn()?));
        eventually("the kubelet's namespaces", || Ok(directory.join("ready").exists().then_some(())))?;
        Ok(namespaces)
    }

    fn proc(&self, file: &str) -> String {
        format!("/proc/{}/{file}", self.0.0.id())
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        for (flag, name) in [("mount", "mnt"), ("pid", "pid_for_children"), ("net", "net")] {
            command.arg(format!("--{flag}={}", self.proc(&format!("ns/{name}"))));
        }
        command.arg("--").arg(program);
        command
    }
}

impl Kubelet {
    /// Starts the node [`NODE`] on the control plane's host, with the test image.
    pub fn start(control_plane: &ControlPlane, args: &[&str]) -> Result<Self> {
        let ControlPlane { bin, netns, server, .. } = control_plane;
        let directory = control_plane.dir();
        let namespaces = Namespaces::create(netns, directory)?;
        let containerd =
            Containerd::with_command(namespaces.command("containerd"), &directory.join("containerd"), true)?;

        let config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": format!("unix://{}", containerd.socket().display()),
            "authentication": {"x509": {"clientCAFile": directory.join("ca.crt")}},
            "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": ["10.96.0.10"],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "syncFrequency": "2s",
            "volumePluginDir": directory.join("volume-plugins"),
            "evictionHard": {"nodefs.available": "64Mi"},
            "imageGCHighThresholdPercent": 100,
            "failSwapOn": false,
            // These keep it from changing the host's cgroups and sysctls.
            "cgroupsPerQOS": false,
            "enforceNodeAllocatable": [],
            "oomScoreAdj": 0,
            "protectKernelDefaults": true,
        });
        fs::write(directory.join("kubelet.json"), config.to_string())?;

        let log = File::create(directory.join("kubelet.log"))?;
        let mut command = namespaces.command(bin.join("kubelet"));
        without_proxy(&mut command).args(args).args(["--hostname-override", NODE]);
        command.arg("--node-ip").arg(netns.address().to_string());
        command.arg("--config").arg(directory.join("kubelet.json"));
        command.arg("--kubeconfig").arg(server.kubeconfig());
        command.arg("--root-dir").arg(directory.join("kubelet"));
        let process = Running(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);

        let mut kubelet = Self { directory: directory.to_owned(), process, containerd, namespaces };
        kubelet.wait_until_ready(server).with_context(|| kubelet.log_tail())?;
        kubelet.import(&artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?)?;
        Ok(kubelet)
    }

    pub fn import(&self, image: &Path) -> Result<()> {
        self.ctr(&["images", "import", &image.to_string_lossy()])
    }

    /// Runs containerd's client on the kubelet's containers and images.
    pub fn ctr(&self, args: &[&str]) -> Result<()> {
        let mut ctr = Command::new("ctr");
        succeed(ctr.arg("--address").arg(self.containerd.socket()).arg("--namespace=k8s.io").args(args))
            .map(drop)
    }

    fn wait_until_ready(&mut self, server: &Server) -> Result<()> {
        eventually("the kubelet's node to be Ready", || {
            if let Some(status) = self.process.0.try_wait()? {
                bail!("the kubelet exited with {status}");
            }
            let node = server.get(&format!("/api/v1/nodes/{NODE}"))?.body;
            let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
            Ok(conditions.any(|it| it["type"] == "Ready" && it["status"] == "True").then_some(()))
        })
    }

    pub fn log_tail(&self) -> String {
        let tail = succeed(Command::new("tail").arg("-n40").arg(self.directory.join("kubelet.log")));
        tail.unwrap_or_else(|error| error.to_string())
    }

    pub fn pods_directory(&self) -> PathBuf {
        self.directory.join("kubelet/pods")
    }

    pub fn mount_table(&self) -> PathBuf {
        self.namespaces.proc("mountinfo").into()
    }
}
