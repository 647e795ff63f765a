//! One pod on one node, from its creation to its deletion.

use super::{NODE, Node, observe};
use crate::differential::objects::{items, text};
use crate::differential::servers::{JSON, MERGE};
use anyhow::{Result, ensure};
use orlop_tests::{Output, capture, eventually, succeed};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(super) const IMAGE: &str = "docker.io/library/busybox:latest";
/// Stands for the scenario's own directory on the host, in pods and in observations.
pub(super) const HOST: &str = "/HOST";
pub(super) const PROBE: &str = include_str!("probe.sh");
/// Keeps a container running until it gets SIGTERM.
pub(super) const WAIT: &str = "trap 'exit 0' TERM; sleep 3600 & wait";

/// The results of a scenario's steps.
pub(super) type Observations = Vec<(&'static str, Value)>;

#[derive(Default)]
pub(super) struct Scenario {
    /// Also the name of its namespace.
    pub(super) name: String,
    /// ConfigMaps and Secrets.
    pub(super) sources: Vec<Value>,
    /// A shell script that runs first, in the scenario's directory on the host.
    pub(super) prepare_host: String,
    /// A pod named `p`.
    pub(super) pod: Value,
    /// Changes something while the pod runs, and returns what to compare.
    pub(super) change: Option<fn(&Session<'_>) -> Result<Value>>,
}

/// A scenario that is running on a node.
pub(super) struct Session<'a> {
    pub(super) node: &'a Node<'a>,
    pub(super) scenario: &'a Scenario,
}

/// Returns a command that prints what the process sees, and then runs `then`.
pub(super) fn probe_command(container: &Value, then: &str) -> Value {
    let script = format!("{PROBE}{then}");
    let paths = items(container, "/volumeMounts").iter().map(|mount| {
        let segments = text(mount, "/mountPath").split('/').filter(|segment| !["", "."].contains(segment));
        segments.map(|segment| format!("/{segment}")).collect::<String>()
    });
    ["sh", "-c", &script, "probe"].map(str::to_owned).into_iter().chain(paths).collect()
}

pub(super) fn config_map(name: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
}

pub(super) fn secret(name: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data})
}

impl Scenario {
    pub(super) fn run(&self, node: &Node<'_>) -> Result<Observations> {
        let session = Session { node, scenario: self };
        session.prepare()?;

        let code = session.create_pod(&self.pod)?;
        if code != 201 {
            return Ok(vec![("create", json!({"code": code}))]);
        }
        let mut observations = vec![("create", json!({"code": code})), ("start", observe::start(&session)?)];

        if let Some(change) = self.change {
            observations.push(("change", change(&session)?));
        }

        let uid = text(&session.pod()?, "/metadata/uid").to_owned();
        session.delete("pods/p")?;
        eventually("the pod to be deleted", || Ok((session.pod()?["code"] == 404).then_some(())))?;
        observations.push(("delete", observe::host(&session, &uid)?));
        Ok(observations)
    }
}

impl Session<'_> {
    pub(super) fn path(&self, below: &str) -> String {
        format!("/api/v1/namespaces/{}/{below}", self.scenario.name)
    }

    pub(super) fn host_directory(&self) -> PathBuf {
        self.node.host_paths.join(&self.scenario.name)
    }

    fn prepare(&self) -> Result<()> {
        fs::create_dir(self.host_directory())?;
        self.on_host(&self.scenario.prepare_host)?;

        let namespace = json!({"metadata": {"name": self.scenario.name}});
        self.send("POST", "/api/v1/namespaces", JSON, &namespace)?;
        for needed in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
            eventually(needed, || Ok(self.node.server.get(&self.path(needed))?.is_success().then_some(())))?;
        }
        self.scenario.sources.iter().try_for_each(|source| self.create(source))
    }

    fn send(&self, method: &str, path: &str, content_type: &str, body: &Value) -> Result<()> {
        let answer = self.node.server.send(method, path, content_type, body)?;
        ensure!(answer.is_success(), "{method} {path}: {}", answer.body);
        Ok(())
    }

    /// Creates a ConfigMap or a Secret.
    pub(super) fn create(&self, object: &Value) -> Result<()> {
        let collection = format!("{}s", text(object, "/kind").to_lowercase());
        self.send("POST", &self.path(&collection), JSON, object)
    }

    /// Creates a pod on the node, and returns the status code.
    pub(super) fn create_pod(&self, pod: &Value) -> Result<u16> {
        let pod = pod.to_string().replace(HOST, &self.host_directory().to_string_lossy());
        let mut pod: Value = serde_json::from_str(&pod)?;
        pod["metadata"]["name"] = "p".into();
        pod["spec"]["nodeName"] = NODE.into();
        Ok(self.node.server.send("POST", &self.path("pods"), JSON, &pod)?.code)
    }

    pub(super) fn patch(&self, object: &str, patch: &Value) -> Result<()> {
        let is_pod = object.starts_with("pods/");
        let content_type = if is_pod { "application/strategic-merge-patch+json" } else { MERGE };
        self.send("PATCH", &self.path(object), content_type, patch)
    }

    pub(super) fn delete(&self, object: &str) -> Result<()> {
        self.send("DELETE", &self.path(object), JSON, &Value::Null)
    }

    pub(super) fn pod(&self) -> Result<Value> {
        Ok(self.node.server.get(&self.path("pods/p"))?.body)
    }

    /// Returns the text of `pods/p/log?QUERY`, or else the error.
    pub(super) fn log(&self, query: &str) -> String {
        self.node.server.text(&self.path(&format!("pods/p/log?{query}")))
    }

    pub(super) fn kubectl(&self) -> Command {
        let mut command = self.node.server.kubectl_command();
        command.args(["--namespace", &self.scenario.name]);
        command
    }

    /// Runs a shell script in the pod's first container.
    pub(super) fn exec(&self, script: &str) -> Result<Output> {
        capture(self.kubectl().args(["exec", "p", "--", "sh", "-c", script]))
    }

    /// Runs a shell script in the scenario's directory on the host.
    pub(super) fn on_host(&self, script: &str) -> Result<String> {
        succeed(Command::new("sh").args(["-ec", script]).current_dir(self.host_directory()))
    }
}
