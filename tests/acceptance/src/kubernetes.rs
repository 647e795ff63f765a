//! Kubernetes 1.34 from conda-forge, in a network namespace without a route to anywhere else.

mod kubelet;
mod server;

pub use kubelet::{Kubelet, NODE};
pub use server::{APPLY, Answer, JSON, MERGE, Server};

use anyhow::{Context, Result, bail};
use orlop_tests::{NetNs, Running, succeed, within};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(600);
const SERVICE_CIDR: &str = "10.96.0.0/16";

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
        let bin = crate::conda("kubernetes-1.34", &packages)?.join("bin");
        let netns = NetNs::new()?;
        isolate(&netns)?;

        let directory = tempfile::tempdir()?;
        let admin_token = hex::encode(rand::random::<[u8; 16]>());
        fs::write(
            directory.path().join("tokens.csv"),
            format!("{admin_token},admin,admin,system:masters\n"),
        )?;
        for line in [
            "ecparam -name prime256v1 -genkey -noout -out sa.key",
            "req -x509 -key=sa.key -subj=/CN=kube-apiserver -out=kubelet-client.crt",
        ] {
            succeed(Command::new("openssl").args(line.split(' ')).current_dir(&directory))?;
        }

        let server = Server::new(&bin, &kubeconfig(&netns, &admin_token))?;
        let mut this = Self { processes: BTreeMap::new(), server, admin_token, bin, netns, directory };
        this.spawn("etcd", &["--data-dir=etcd"])?;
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
            "--etcd-servers=http://127.0.0.1:2379",
            "--cert-dir=certs",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=Node,RBAC",
            "--allow-privileged",
            "--kubelet-client-certificate=kubelet-client.crt",
            "--kubelet-client-key=sa.key",
            "--kubelet-preferred-address-types=InternalIP",
            "--service-account-key-file=sa.key",
            "--service-account-signing-key-file=sa.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            &format!("--service-cluster-ip-range={SERVICE_CIDR}"),
        ];
        self.spawn("kube-apiserver", &[&common, args].concat())?;
        self.wait_for("kube-apiserver", "/readyz")
    }

    pub fn start_controllers(&mut self, args: &[&str]) -> Result<()> {
        let common = ["--secure-port=0", "--service-account-private-key-file=sa.key"];
        self.spawn_client("kube-controller-manager", &[&common, args].concat())?;
        self.wait_for("kube-controller-manager", "/api/v1/namespaces/default/serviceaccounts/default")
    }

    /// Starts kube-scheduler with leader election.
    pub fn start_scheduler(&mut self, args: &[&str]) -> Result<()> {
        self.spawn_client("kube-scheduler", &[&["--secure-port=0"], args].concat())?;
        self.wait_for(
            "kube-scheduler",
            "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler",
        )
    }

    /// Starts kube-proxy for the [`Kubelet`]'s node.
    pub fn start_proxy(&mut self) -> Result<()> {
        crate::apt(&["nftables"])?;
        // The kernel needs a route to a cluster IP before it translates the address.
        let route = format!("route add {SERVICE_CIDR} dev lo src {}", self.netns.address());
        succeed(self.netns.command("ip").args(route.split(' ')))?;

        let args = [
            "--proxy-mode=nftables",
            &format!("--hostname-override={NODE}"),
            // These keep it from changing the host's settings.
            "--conntrack-max-per-core=0",
            "--conntrack-tcp-timeout-established=0",
            "--conntrack-tcp-timeout-close-wait=0",
            "--oom-score-adj=0",
        ];
        self.spawn_client("kube-proxy", &args)
    }

    fn spawn_client(&mut self, program: &'static str, args: &[&str]) -> Result<()> {
        let kubeconfig = format!("--kubeconfig={}", self.server.kubeconfig().display());
        self.spawn(program, &[&[&kubeconfig, "--kube-api-qps=500", "--kube-api-burst=500"], args].concat())
    }

    fn spawn(&mut self, program: &'static str, args: &[&str]) -> Result<()> {
        self.processes.remove(program);

        let log = File::create(self.dir().join(format!("{program}.log")))?;
        let mut command = self.netns.command(self.bin.join(program));
        without_proxy(&mut command).args(args).current_dir(self.dir()).env("GOGC", "400");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.processes.insert(program, Running(command.spawn()?));
        Ok(())
    }

    /// Waits until the API serves `path`, which shows that `program` works.
    fn wait_for(&mut self, program: &str, path: &str) -> Result<()> {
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
    let url = format!("https://{}:6443", netns.address());
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": url, "insecure-skip-tls-verify": true}}],
        "users": [{"name": "u", "user": {"token": token}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    })
}

/// Removes the default route, because manifests may name any address in a webhook or an APIService.
pub fn isolate(netns: &NetNs) -> Result<()> {
    succeed(netns.command("ip").args(["route", "delete", "default"])).map(drop)
}

pub fn without_proxy(command: &mut Command) -> &mut Command {
    command.env_remove("HTTPS_PROXY").env_remove("https_proxy")
}
