//! Orlop and Kubernetes' control plane, each in a network namespace without a route to anywhere else.

use anyhow::{Context, Result, bail};
use kube::config::{KubeConfigOptions, Kubeconfig};
use orlop_acceptance::conda;
use orlop_tests::{Cluster, NetNs, Options, Output, Running, capture, succeed, within};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use tokio::runtime::Runtime;

const START_TIMEOUT: Duration = Duration::from_secs(600);
/// Off in 1.34, and on by default in the version that Orlop implements.
pub(crate) const FEATURE_GATES: &str = "--feature-gates=ContainerRestartRules=true,EnvFiles=true,HostnameOverride=true,\
    HPAConfigurableTolerance=true,ImageVolume=true,RelaxedServiceNameValidation=true,StrictIPCIDRValidation=true";

pub(crate) const JSON: &str = "application/json";
pub(crate) const APPLY: &str = "application/apply-patch+yaml";
pub(crate) const MERGE: &str = "application/merge-patch+json";

/// Whether the controller managers run. No scheduler does, so only a pod that names its node starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Controllers {
    Running,
    Stopped,
}

/// The results of Kubernetes and of Orlop, in this order.
pub(crate) type Both<T> = [T; 2];

pub(crate) struct Answer {
    pub(crate) code: u16,
    pub(crate) warnings: Vec<String>,
    pub(crate) body: Value,
}

impl Answer {
    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.code)
    }
}

/// One of the two API servers.
pub(crate) struct Server {
    client: kube::Client,
    runtime: Runtime,
    kubectl: PathBuf,
    /// Holds the kubeconfig and kubectl's cache.
    home: TempDir,
}

pub(crate) struct Servers {
    pub(crate) kubernetes: Server,
    pub(crate) orlop: Server,
    _processes: Vec<Running>,
    pub(crate) cluster: Cluster,
    /// The directory of Kubernetes' programs.
    pub(crate) bin: PathBuf,
    /// The host and the working directory of Kubernetes.
    pub(crate) netns: NetNs,
    pub(crate) directory: TempDir,
}

impl Servers {
    /// Starts both control planes. Orlop's node has no image.
    pub(crate) fn start(controllers: Controllers) -> Result<Self> {
        let args =
            vec!["--disable=scheduler,proxy,network-policy,load-balancer,ingress,dashboard".to_owned()];
        Self::start_with(controllers, Options { args, without_image: true, ..Options::default() })
    }

    pub(crate) fn start_with(controllers: Controllers, mut options: Options) -> Result<Self> {
        let packages = ["kubernetes-server=1.34", "kubernetes-node=1.34", "kubernetes-client=1.34", "etcd"];
        let bin = conda("kubernetes-1.34", &packages)?.join("bin");
        let netns = NetNs::new()?;
        let directory = tempfile::tempdir()?;
        let (kubernetes, processes) = start_kubernetes(&bin, &netns, directory.path(), controllers)?;

        if controllers == Controllers::Stopped {
            options.args.push("--disable=controller-manager".to_owned());
        }
        let cluster = Cluster::start_with(options)?;
        isolate(cluster.netns())?;

        let mut kubeconfig: Value = orlop_yaml::from_slice(&fs::read(cluster.kubeconfig())?)?;
        kubeconfig["clusters"][0]["cluster"]["server"] = cluster.server_url().into();
        let orlop = Server::new(&bin, &kubeconfig)?;
        Ok(Self { kubernetes, orlop, _processes: processes, cluster, bin, netns, directory })
    }

    /// Does the same on both servers, at the same time.
    pub(crate) fn both<T: Send>(&self, work: impl Fn(&Server) -> Result<T> + Sync) -> Result<Both<T>> {
        both([&self.kubernetes, &self.orlop], work)
    }
}

/// Does the same with a part of Kubernetes and with Orlop's, at the same time.
pub(crate) fn both<S: Sync, T: Send>(
    [kubernetes, orlop]: Both<&S>,
    work: impl Fn(&S) -> Result<T> + Sync,
) -> Result<Both<T>> {
    std::thread::scope(|scope| {
        let other = scope.spawn(|| work(kubernetes));
        let own = work(orlop).context("on Orlop");
        let Ok(other) = other.join() else { bail!("the request to Kubernetes panicked") };
        Ok([other.context("on Kubernetes")?, own?])
    })
}

/// Manifests may name any address in a webhook or an APIService.
fn isolate(netns: &NetNs) -> Result<()> {
    succeed(netns.command("ip").args(["route", "delete", "default"])).map(drop)
}

fn start_kubernetes(
    bin: &Path,
    netns: &NetNs,
    directory: &Path,
    controllers: Controllers,
) -> Result<(Server, Vec<Running>)> {
    isolate(netns)?;
    let token = hex::encode(rand::random::<[u8; 16]>());
    fs::write(directory.join("tokens.csv"), format!("{token},admin,admin,system:masters\n"))?;
    let key = ["ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "sa.key"];
    succeed(Command::new("openssl").args(key).current_dir(directory))?;
    let mut certificate = Command::new("openssl");
    certificate.args(["req", "-x509", "-key=sa.key", "-subj=/CN=kube-apiserver", "-out=kubelet-client.crt"]);
    succeed(certificate.current_dir(directory))?;
    let url = format!("https://{}:6443", netns.address());
    let server = Server::new(
        bin,
        &json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": url, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "u", "user": {"token": token}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        }),
    )?;
    let spawn = |program: &str, args: &[&str]| -> Result<Running> {
        let log = File::create(directory.join(format!("{program}.log")))?;
        let mut command = netns.command(bin.join(program));
        without_proxy(&mut command).args(args).current_dir(directory).env("GOGC", "400");
        Ok(Running(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?))
    };
    let mut processes = vec![
        spawn("etcd", &["--data-dir=etcd"])?,
        spawn(
            "kube-apiserver",
            &[
                &format!("--advertise-address={}", netns.address()),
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
                "--service-cluster-ip-range=10.96.0.0/16",
                FEATURE_GATES,
            ],
        )?,
    ];
    let log = || fs::read_to_string(directory.join("kube-apiserver.log")).unwrap_or_default();
    within(START_TIMEOUT, "kube-apiserver to be ready", || {
        for process in &mut processes {
            if let Some(status) = process.0.try_wait()? {
                bail!("etcd or kube-apiserver exited with {status}");
            }
        }
        Ok(server.get("/readyz").is_ok_and(|answer| answer.is_success()).then_some(()))
    })
    .with_context(log)?;
    if controllers == Controllers::Running {
        let kubeconfig = format!("--kubeconfig={}", server.kubeconfig().display());
        let args = [
            &kubeconfig,
            "--leader-elect=false",
            "--secure-port=0",
            "--kube-api-qps=500",
            "--kube-api-burst=500",
            "--service-account-private-key-file=sa.key",
            FEATURE_GATES,
        ];
        processes.push(spawn("kube-controller-manager", &args)?);
        within(START_TIMEOUT, "kube-controller-manager to work", || {
            Ok(server.get("/api/v1/namespaces/default/serviceaccounts/default")?.is_success().then_some(()))
        })?;
    }
    Ok((server, processes))
}

pub(crate) fn without_proxy(command: &mut Command) -> &mut Command {
    command.env_remove("HTTPS_PROXY").env_remove("https_proxy")
}

impl Server {
    fn new(bin: &Path, kubeconfig: &Value) -> Result<Self> {
        // A second installation would be the same provider.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(async {
            let parsed: Kubeconfig = serde_json::from_value(kubeconfig.clone())?;
            let mut config =
                kube::Config::from_custom_kubeconfig(parsed, &KubeConfigOptions::default()).await?;
            config.proxy_url = None;
            anyhow::Ok(kube::Client::try_from(config)?)
        })?;
        let server = Self { client, runtime, kubectl: bin.join("kubectl"), home: tempfile::tempdir()? };
        fs::write(server.kubeconfig(), kubeconfig.to_string())?;
        Ok(server)
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.home.path().join("kubeconfig")
    }

    /// Sends a request as the field manager `differential`, unless the path names another.
    pub(crate) fn send(&self, method: &str, path: &str, content_type: &str, body: &Value) -> Result<Answer> {
        let body = if body.is_null() { Vec::new() } else { serde_json::to_vec(body)? };
        let request = || {
            let request = http::Request::builder().method(method).uri(path);
            request
                .header("content-type", content_type)
                .header("user-agent", "differential")
                .body(body.clone().into())
        };
        self.runtime.block_on(async {
            let response = match self.client.send(request()?).await {
                Ok(response) => response,
                // The server has closed a connection that was idle while kubectl worked.
                Err(_) => self.client.send(request()?).await.with_context(|| format!("{method} {path}"))?,
            };
            let (head, body) = response.into_parts();
            let warnings = head.headers.get_all("warning").iter().map(|warning| {
                let text = String::from_utf8_lossy(warning.as_bytes());
                let quoted = text.trim_start_matches("299 - ");
                serde_json::from_str(quoted).unwrap_or_else(|_| quoted.to_owned())
            });
            let body = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
            Ok(Answer { code: head.status.as_u16(), warnings: warnings.collect(), body })
        })
    }

    pub(crate) fn get(&self, path: &str) -> Result<Answer> {
        self.send("GET", path, JSON, &Value::Null)
    }

    /// Returns a response that is not JSON, or else the error.
    pub(crate) fn text(&self, path: &str) -> String {
        let read = async {
            let request = http::Request::get(path).body(Vec::new())?;
            anyhow::Ok(self.client.request_text(request).await?)
        };
        self.runtime.block_on(read).unwrap_or_else(|error| error.to_string())
    }

    pub(crate) fn kubectl_command(&self) -> Command {
        let mut command = Command::new(&self.kubectl);
        without_proxy(&mut command).env("KUBECONFIG", self.kubeconfig()).env("HOME", self.home.path());
        command.env("KUBECTL_EXTERNAL_DIFF", "diff -U0 -N").env("GOGC", "400").stdin(Stdio::null());
        command
    }

    /// Runs kubectl on a manifest.
    pub(crate) fn kubectl(&self, args: &[&str], manifest: &Path) -> Result<Output> {
        capture(self.kubectl_command().args(args).arg("--filename").arg(manifest))
    }
}
