//! Kubernetes 1.34 from conda-forge, in a network namespace without a route to anywhere else.

mod components;
mod kubelet;
mod server;

pub use kubelet::{Kubelet, NODE};
pub use server::{APPLY, Answer, JSON, MERGE, Server};

use crate::{NetNs, Running, install, succeed, within};
use anyhow::{Context, Result, bail};
use components::{API_PORT, API_SERVER, CONTROLLER_MANAGER, Component, ETCD, SCHEDULER};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(600);
/// The range in the flags of [`API_SERVER`].
const SERVICE_CIDR: &str = "10.96.0.0/16";
const CLIENT_FLAGS: &[&str] = &["--kube-api-qps=500", "--kube-api-burst=500"];

const PROXY: Component = Component {
    program: "kube-proxy",
    flags: &[
        CLIENT_FLAGS,
        &["--kubeconfig=kubeconfig", "--proxy-mode=nftables"],
        // These keep it from changing the host's settings.
        &[
            "--conntrack-max-per-core=0",
            "--conntrack-tcp-timeout-established=0",
            "--conntrack-tcp-timeout-close-wait=0",
            "--oom-score-adj=0",
        ],
    ],
};

/// etcd, kube-apiserver and any further components. They are killed when this value is dropped.
pub struct ControlPlane {
    processes: BTreeMap<&'static str, Running>,
    /// The administrator's client.
    pub server: Server,
    pub admin_token: String,
    /// The directory of Kubernetes' programs.
    pub bin: PathBuf,
    pub netns: NetNs,
    directory: TempDir,
}

impl ControlPlane {
    /// Starts etcd, and kube-apiserver with the additional `args`.
    pub fn start(args: &[&str]) -> Result<Self> {
        let packages = ["kubernetes-server=1.34", "kubernetes-node=1.34", "kubernetes-client=1.34", "etcd"];
        let bin = install::conda("kubernetes-1.34", &packages)?.join("bin");
        let netns = NetNs::new()?;
        isolate(&netns)?;

        let directory = tempfile::tempdir()?;
        let admin_token = format!("{:032x}", rand::random::<u128>());
        fs::write(
            directory.path().join("tokens.csv"),
            format!("{admin_token},admin,admin,system:masters\n"),
        )?;
        let hosts = [&netns.address().to_string(), "10.96.0.1", "kubernetes.default.svc"];
        components::write_credentials(directory.path(), &hosts)?;

        let server = Server::new(&bin, &kubeconfig(&netns, &admin_token))?;
        let mut this = Self { processes: BTreeMap::new(), server, admin_token, bin, netns, directory };
        this.spawn(&ETCD, &[])?;
        this.start_api_server(args)?;
        Ok(this)
    }

    /// The working directory of the components, with a log file for each.
    pub fn dir(&self) -> &Path {
        self.directory.path()
    }

    pub fn kubeconfig(&self, token: &str) -> Value {
        kubeconfig(&self.netns, token)
    }

    /// Kills kube-apiserver if it runs, starts it, and waits until it is ready.
    pub fn start_api_server(&mut self, args: &[&str]) -> Result<()> {
        let common = [
            &format!("--advertise-address={}", self.netns.address()),
            "--token-auth-file=tokens.csv",
            "--allow-privileged",
            "--kubelet-client-certificate=admin.crt",
            "--kubelet-client-key=admin.key",
            "--kubelet-preferred-address-types=InternalIP",
        ];
        self.spawn(&API_SERVER, &[&common, args].concat())?;
        self.wait_for(&API_SERVER, "/readyz")
    }

    pub fn start_controllers(&mut self, args: &[&str]) -> Result<()> {
        self.spawn(&CONTROLLER_MANAGER, &[CLIENT_FLAGS, args].concat())?;
        self.wait_for(&CONTROLLER_MANAGER, "/api/v1/namespaces/default/serviceaccounts/default")
    }

    /// Starts kube-scheduler with leader election.
    pub fn start_scheduler(&mut self, args: &[&str]) -> Result<()> {
        self.spawn(&SCHEDULER, &[CLIENT_FLAGS, args].concat())?;
        self.wait_for(&SCHEDULER, "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler")
    }

    /// Starts kube-proxy for the [`Kubelet`]'s node.
    pub fn start_proxy(&mut self) -> Result<()> {
        install::apt(&["nftables"])?;
        // The kernel needs a route to a cluster IP before it translates the address.
        let route = format!("route add {SERVICE_CIDR} dev lo src {}", self.netns.address());
        succeed(self.netns.command("ip").args(route.split(' ')))?;

        self.spawn(&PROXY, &[&format!("--hostname-override={NODE}")])
    }

    fn spawn(&mut self, component: &Component, args: &[&str]) -> Result<()> {
        let program = component.program;
        self.processes.remove(program);

        let log = File::create(self.dir().join(format!("{program}.log")))?;
        let mut command = self.netns.command(self.bin.join(program));
        without_proxy(&mut command).args(component.args(args)).current_dir(self.dir()).env("GOGC", "400");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.processes.insert(program, Running(command.spawn()?));
        Ok(())
    }

    /// Waits until the API serves `path`, which shows that `component` works.
    fn wait_for(&mut self, component: &Component, path: &str) -> Result<()> {
        let program = component.program;
        within(START_TIMEOUT, &format!("{program} to be ready"), || {
            for (name, process) in &mut self.processes {
                if let Some(status) = process.0.try_wait()? {
                    bail!("{name} exited with {status}");
                }
            }
            Ok(self.server.get(path).is_ok_and(|answer| answer.is_success()).then_some(()))
        })
        .with_context(|| fs::read_to_string(self.dir().join(format!("{program}.log"))).unwrap_or_default())
    }
}

fn kubeconfig(netns: &NetNs, token: &str) -> Value {
    let url = format!("https://{}:{API_PORT}", netns.address());
    components::kubeconfig(
        &json!({"server": url, "insecure-skip-tls-verify": true}),
        &json!({"token": token}),
    )
}

/// Removes the default route, because manifests may name any address in a webhook or an APIService.
pub fn isolate(netns: &NetNs) -> Result<()> {
    succeed(netns.command("ip").args(["route", "delete", "default"])).map(drop)
}

pub fn without_proxy(command: &mut Command) -> &mut Command {
    command.env_remove("HTTPS_PROXY").env_remove("https_proxy")
}
