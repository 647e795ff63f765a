//! Adds the same Python code to both systems: to Orlop as a plugin, and to Kubernetes as an extender or a webhook. The
//! limit of pods is only for Orlop, in each language.

use crate::client::{Client, Request};
use crate::cluster::Cluster;
use crate::kubernetes::{self, API_PORT};
use crate::options::Workload;
use crate::{orlop, process, wait};
use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::net::TcpStream;

const PORT: u16 = 8443;
const PROFILE: &str = "/apis/orlop.dev/v1/schedulerprofiles/default-scheduler";
pub(crate) const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

/// A rule or a policy.
pub(crate) struct Extension {
    name: &'static str,
    source: &'static str,
    workload: Workload,
}

impl Extension {
    pub(crate) fn of(workload: Workload) -> Option<Self> {
        let (name, source) = match workload {
            Workload::LabelRule => ("labels", include_str!("extensions/labels.py")),
            Workload::ResourceRule => ("resources", include_str!("extensions/resources.py")),
            Workload::LimitPython => ("limit-python", include_str!("extensions/limit.py")),
            Workload::LimitTypescript => ("limit-typescript", include_str!("extensions/limit.ts")),
            Workload::LimitGo => ("limit-go", include_str!("extensions/limit.go")),
            Workload::LimitRust => ("limit-rust", include_str!("extensions/limit.rs")),
            Workload::Policy => ("policy", include_str!("extensions/policy.py")),
            _ => return None,
        };
        Some(Self { name, source, workload })
    }

    fn is_policy(&self) -> bool {
        self.workload == Workload::Policy
    }

    /// Returns the template's language, and the file that the source replaces.
    const fn template(&self) -> (&'static str, &'static str) {
        match self.workload {
            Workload::LimitTypescript => ("typescript", "plugin.ts"),
            Workload::LimitGo => ("go", "plugin.go"),
            Workload::LimitRust => ("rust-handlers", "src/lib.rs"),
            _ => ("python", "plugin.py"),
        }
    }

    /// Builds the plugin in `directory`. The first build needs the network, so no cluster must have been started.
    pub(crate) fn build(&self, binary: &Path, directory: &Path) -> Result<()> {
        let run = |args: &[&str]| {
            process::output(Command::new(binary).current_dir(directory).arg("plugin").args(args))
        };

        let (language, file) = self.template();
        run(&[
            "new",
            self.name,
            &format!("--lang={language}"),
            if self.is_policy() { "--kind=admission" } else { "--kind=scheduler" },
        ])?;

        let project = directory.join(self.name);
        fs::write(project.join(file), self.source)?;
        if project.join("package.json").exists() {
            process::output(Command::new("npm").current_dir(project).args([
                "install",
                "--no-audit",
                "--no-fund",
            ]))?;
        }
        run(&["build", self.name]).map(drop)
    }

    pub(crate) fn module(&self, directory: &Path) -> PathBuf {
        directory.join(format!("{0}/target/orlop/{0}.wasm", self.name))
    }

    pub(crate) async fn add_to_orlop(&self, cluster: &Cluster, binary: &Path, module: &Path) -> Result<()> {
        let module = module.to_str().context("the module's path is not UTF-8")?;
        orlop::plugin(binary, &cluster.host, &["apply", module])?;
        if self.is_policy() {
            return Ok(());
        }

        orlop::plugin(binary, &cluster.host, &["enable", self.name])?;
        if self.workload == Workload::ResourceRule {
            let sampling = json!({"spec": {"percentageOfNodesToScore": 0}});
            cluster.client.send(&Request::merge(PROFILE, &sampling)).await?;
        }
        Ok(())
    }

    /// The server's CPU time and memory count as the control plane's.
    pub(crate) async fn add_to_kubernetes(&self, cluster: &mut Cluster, binaries: &Path) -> Result<()> {
        let Cluster { host, client } = cluster;
        if !self.is_policy() {
            host.kill_newest();
        }

        fs::write(host.directory().join("server.py"), include_str!("extensions/server.py"))?;
        let args = ["server.py", self.name, &PORT.to_string(), &API_PORT.to_string()];
        host.spawn("extension", Path::new("python3"), &args)?;
        host.supervise(wait::retry("the extension", async || {
            Ok(TcpStream::connect(("127.0.0.1", PORT)).await?)
        }))
        .await?;

        if self.is_policy() {
            return client
                .send(&Request::create(WEBHOOKS, &webhook(host.directory(), PORT)?))
                .await
                .map(drop);
        }
        fs::write(host.directory().join("scheduler.json"), scheduler_configuration().to_string())?;
        kubernetes::spawn_scheduler(host, binaries, &["--config=scheduler.json"])?;
        host.supervise(Client::when_ready(host.directory(), kubernetes::SCHEDULER_PORT, "/readyz"))
            .await
            .map(drop)
    }
}

fn scheduler_configuration() -> Value {
    json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "leaderElection": {"leaderElect": false},
        "clientConnection": {"kubeconfig": "kubeconfig", "qps": 5000, "burst": 5000},
        "extenders": [{
            "urlPrefix": format!("http://127.0.0.1:{PORT}"),
            "filterVerb": "filter",
            "prioritizeVerb": "prioritize",
            "weight": 1,
            "nodeCacheCapable": true,
        }],
    })
}

/// Returns the configuration of a webhook for new pods, whose certificate is from the CA in `directory`.
pub(crate) fn webhook(directory: &Path, port: u16) -> Result<Value> {
    let ca = BASE64_STANDARD.encode(fs::read(directory.join("ca.crt"))?);
    Ok(json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "pod-rules"},
        "webhooks": [{
            "name": "pods.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"url": format!("https://127.0.0.1:{port}/"), "caBundle": ca},
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}],
        }],
    }))
}
