//! External traffic with curl: Ingresses, Gateways, load balancers, the virtual IP, and dual stack.

mod as_pod;
mod gateway;
mod ingress;
pub(crate) mod machines;

use anyhow::{Context, Result};
use orlop_tests::{Cluster, Options, Running, capture, cases, eventually};
use serde_json::{Value, json};
use std::process::Command;

/// Runs a command until its output contains `wanted`, and returns that output.
pub(crate) fn says(command: &mut Command, wanted: &str) -> Result<String> {
    let mut said = String::new();
    let found = eventually(&format!("{command:?} to say `{wanted}`"), || {
        let out = capture(command)?;
        said = out.stdout + &out.stderr;
        Ok(said.contains(wanted).then_some(()))
    });
    found.with_context(|| format!("it says: {said}")).map(|()| said)
}

/// A script that creates `FILE.crt` and `FILE.key`.
pub(crate) fn certificate(file: &str, host: &str) -> String {
    format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={file} \
         -addext subjectAltName=DNS:{host} -keyout {file}.key -out {file}.crt && echo made"
    )
}

/// Each case uses the node's ports 80 or 443.
#[test]
fn cases_with_ingresses_and_gateways() -> Result<()> {
    Cluster::start_with(Options { without_image: true, ..Options::default() })?.run_exclusive_cases(&cases![
        ingress::certificates_are_chosen_by_name_and_renewed,
        gateway::routes_match_filter_and_report_errors,
        ingress::a_host_stays_with_its_namespace,
        ingress::requests_of_all_kinds_pass,
    ])
}

/// A namespace with the Services `one`, `two` and `grpc`, which `backend.js` serves on the node.
struct Site<'c> {
    _backend: Running,
    c: &'c Cluster,
}

impl<'c> Site<'c> {
    fn start(c: &'c Cluster) -> Result<Self> {
        let this = Self {
            _backend: Running(c.command("node").args(["-e", include_str!("traffic/backend.js")]).spawn()?),
            c,
        };
        for (name, port) in [("one", 9001), ("two", 9002), ("grpc", 9003)] {
            this.apply(
                "v1 Service",
                &json!({ "name": name }),
                &json!({"ports": [{"name": "web", "port": 80}]}),
            )?;
            this.endpoint(name, port)?;
        }
        Ok(this)
    }

    fn endpoint(&self, service: &str, port: u16) -> Result<String> {
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": format!("p{port}"), "labels": {"kubernetes.io/service-name": service}},
            "ports": [{"name": "web", "port": port}], "endpoints": [{"addresses": [self.c.netns().address()]}],
        });
        self.c.apply(&slice.to_string())
    }

    fn apply(&self, of: &str, metadata: &Value, spec: &Value) -> Result<String> {
        let (version, kind) = of.split_once(' ').context("a version and a kind")?;
        self.c.apply(
            &json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}).to_string(),
        )
    }

    fn shell(&self, script: &str, wanted: &str) -> Result<String> {
        says(self.c.command("bash").args(["-c", script]).current_dir(self.c.dir()), wanted)
            .with_context(|| self.c.log_tail())
    }

    /// Runs curl with all host names resolved to the node.
    fn curl(&self, line: &str, wanted: &str) -> Result<String> {
        self.shell(&format!("curl -isS --max-time 50 --connect-to ::127.0.0.1: {line}"), wanted)
    }

    fn secret(&self, name: &str, certificate: &str, key: &str) -> Result<String> {
        let files = format!("--from-file=tls.crt={certificate}.crt --from-file=tls.key={key}.key");
        self.shell(
            &format!(
                "kubectl create secret generic {name} {files} --dry-run=client -o json | kubectl apply -f -"
            ),
            "secret/",
        )
    }
}
