//! The namespace of one check, and the ways to look into it.

use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Output, capture, repository, within};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// JupyterHub compiles its Python modules at every start.
const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Namespace<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) name: &'a str,
}

/// A file or directory in `manifests/`.
pub(crate) fn manifest(name: &str) -> PathBuf {
    repository().join("tests/acceptance/tests/software/manifests").join(name)
}

impl Namespace<'_> {
    /// Creates the namespace and applies its manifest, in which `LOG_ROOT` stands for the node's `/var/log`.
    pub(crate) fn deploy(&self, log_root: &Path) -> Result<()> {
        self.cluster.kubectl(&["create", "namespace", self.name])?;
        self.wait_for("serviceaccount/default", "{.metadata.name}", "default")?;
        let text = std::fs::read_to_string(manifest(&format!("{}.yaml", self.name)))?;
        self.apply(&text.replace("LOG_ROOT", &log_root.to_string_lossy()))
    }

    pub(crate) fn apply(&self, manifest: &str) -> Result<()> {
        let file = self.cluster.dir().join("applied.yaml");
        // kubectl takes a file that starts with a brace for JSON.
        std::fs::write(&file, format!("---\n{manifest}"))?;
        self.kubectl(&["apply", "-f", &file.to_string_lossy()]).map(drop)
    }

    pub(crate) fn try_kubectl(&self, args: &[&str]) -> Result<Output> {
        self.cluster.try_kubectl(&[&["--namespace", self.name], args].concat())
    }

    pub(crate) fn kubectl(&self, args: &[&str]) -> Result<String> {
        let output = self.try_kubectl(args)?;
        ensure!(output.success, "`kubectl {}` failed: {}{}", args.join(" "), output.stdout, output.stderr);
        Ok(output.stdout)
    }

    /// Runs a shell command in a pod.
    pub(crate) fn exec(&self, pod: &str, script: &str) -> Result<Output> {
        self.try_kubectl(&["exec", pod, "--", "sh", "-ec", script])
    }

    /// Runs curl on the node.
    pub(crate) fn curl(&self, args: &[&str]) -> Result<Output> {
        let mut curl = self.cluster.command("curl");
        capture(curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", "20"]).args(args))
    }

    pub(crate) fn get(&self, object: &str, path: &str) -> Result<String> {
        self.kubectl(&["get", object, "-o", &format!("jsonpath={path}")])
    }

    pub(crate) fn service_ip(&self, name: &str) -> Result<String> {
        self.get(&format!("service/{name}"), "{.spec.clusterIP}")
    }

    /// Waits until the value at a JSONPath contains `wanted`.
    pub(crate) fn wait_for(&self, object: &str, path: &str, wanted: &str) -> Result<()> {
        expect(wanted, || self.try_kubectl(&["get", object, "-o", &format!("jsonpath={path}")])).map(drop)
    }

    /// Waits until a shell command in a pod succeeds and prints `wanted`.
    pub(crate) fn prints(&self, pod: &str, script: &str, wanted: &str) -> Result<String> {
        expect(wanted, || self.exec(pod, script)).with_context(|| format!("`{script}` in {pod}"))
    }

    /// Waits until curl prints `wanted`.
    pub(crate) fn serves(&self, args: &[&str], wanted: &str) -> Result<String> {
        expect(wanted, || self.curl(args)).with_context(|| format!("curl {args:?}"))
    }

    /// Pods, Events and logs, for the report of a failure.
    pub(crate) fn diagnostics(&self) -> String {
        let run = |args: &[&str]| self.kubectl(args).unwrap_or_else(|error| format!("{error}\n"));
        let mut text = run(&["get", "pods,events"]);
        for pod in run(&["get", "pods", "-o", "name"]).lines() {
            text += &run(&["logs", pod, "--all-containers", "--prefix", "--tail=40"]);
        }
        text + &self.cluster.log_tail()
    }
}

/// Repeats a command until it succeeds and its output contains `wanted`; returns that output.
pub(crate) fn expect(wanted: &str, mut command: impl FnMut() -> Result<Output>) -> Result<String> {
    let mut last = String::new();
    within(TIMEOUT, &format!("the output {wanted:?}"), || {
        let output = command()?;
        if output.success && output.stdout.contains(wanted) {
            return Ok(Some(output.stdout));
        }
        last = output.stdout + &output.stderr;
        std::thread::sleep(POLL_INTERVAL);
        Ok(None)
    })
    .with_context(|| format!("the last output was {last:?}"))
}
