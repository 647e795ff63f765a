//! What the users of the previous release have in a cluster while it is upgraded: plugins and queued jobs.

use crate::fleet::hosts::Hosts;
use anyhow::{Result, ensure};
use flate2::read::GzDecoder;
use orlop_tests::{capture, eventually, repository, succeed};
use std::process::Command;
use std::{fs, io};

const QUEUE: &str = "
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec: {namespaces: [default], defaultImage: busybox, defaultTimeLimit: 1h}
";

/// Builds and applies the previous release's templates: the handler `notes`, and a Rego policy for the namespace `guarded`.
pub(crate) fn install_plugins(hosts: &Hosts) -> Result<()> {
    // Only the real host can download a toolchain.
    let plugin = |line: &str| {
        let mut command = Command::new(hosts.path("previous"));
        succeed(command.arg("plugin").args(line.split(' ')).current_dir(hosts.path("")))
    };
    plugin("new notes --lang python --kind controller")?;
    plugin("new registries --lang rego")?;

    let constraint = hosts.path("registries/constraint.yaml");
    let text = fs::read_to_string(&constraint)?;
    fs::write(constraint, text.replace(r#"excludedNamespaces: ["kube-*"]"#, "namespaces: [guarded]"))?;
    hosts.kubectl("create namespace guarded")?;

    for name in ["notes", "registries"] {
        plugin(&format!("build {name}"))?;
        let module = format!("{name}/target/orlop/{name}.wasm");
        succeed(hosts.command(hosts.path("previous")).args(["plugin", "apply", "--grant", &module]))?;
    }
    Ok(())
}

/// Replaces the built-in plugin `node-name` by a module for `orlop:scheduler@1`, which only the previous release runs.
pub(crate) fn install_retired_plugin(hosts: &Hosts) -> Result<()> {
    let frozen = fs::File::open(repository().join("tests/fixtures/frozen/node-name.wasm.gz"))?;
    io::copy(&mut GzDecoder::new(frozen), &mut fs::File::create(hosts.path("node-name.wasm"))?)?;
    succeed(hosts.command(hosts.path("previous")).args(["plugin", "apply", "node-name.wasm"])).map(drop)
}

/// Returns to the built-in plugin. The retired module stays in the history.
pub(crate) fn replace_retired_plugin(hosts: &Hosts) -> Result<()> {
    succeed(hosts.command(hosts.path("previous")).args(["plugin", "rollback", "node-name"])).map(drop)
}

/// Checks that the handler writes a new `value`, and that each master enforces the policy.
pub(crate) fn check_plugins(hosts: &Hosts, value: &str) -> Result<()> {
    hosts.kubectl(&format!("label --overwrite namespace guarded notes={value}"))?;
    eventually("the handler", || {
        let written = hosts.kubectl("get configmap notes -n guarded -o jsonpath={.data.value}");
        Ok(written.ok().filter(|written| written == value))
    })?;

    for master in 0..3 {
        let run = |image: &str| {
            let server = format!("--server=https://{}:6443", hosts.lan.address(master));
            let pod = ["run", "web", "--namespace=guarded", "--dry-run=server", "--image", image, &server];
            capture(hosts.command("kubectl").args(pod))
        };

        let denied = run("busybox")?;
        ensure!(!denied.success && denied.stderr.contains("[our-registry]"), "{}", denied.stderr);

        let allowed = run("registry.example.org/web")?;
        ensure!(allowed.success, "{}", allowed.stderr);
    }
    Ok(())
}

/// A running job, and one that depends on it.
pub(crate) struct Jobs {
    running: String,
    container: String,
    dependent: String,
}

impl Jobs {
    /// Submits them with `program`. They run on a master, which is never drained.
    pub(crate) fn submit(hosts: &Hosts, program: &str) -> Result<Self> {
        fs::write(hosts.path("queue.yaml"), QUEUE)?;
        hosts.kubectl("apply -f queue.yaml")?;

        let submit = |arguments: &[&str]| {
            let mut command = hosts.command(hosts.path(program));
            command.args(["queue", "submit", "--parsable", "--export=NONE", "--mem=64M"]);
            command.arg("--constraint=kubernetes.io/hostname=node-2");
            succeed(command.args(arguments)).map(|name| name.trim().to_owned())
        };
        let running = submit(&["--wrap", "until [ -e /tmp/end ]; do sleep 1; done"])?;
        let dependent = submit(&["--dependency", &format!("afterok:{running}"), "--wrap", "true"])?;

        let container = eventually("the job to start", || {
            Ok(Some(container(hosts, &running)?).filter(|id| !id.is_empty()))
        })?;
        Ok(Self { running, container, dependent })
    }

    /// Checks that neither job has been disturbed, and that both succeed.
    pub(crate) fn finish(self, hosts: &Hosts) -> Result<()> {
        ensure!(container(hosts, &self.running)? == self.container, "the job was restarted");
        ensure!(container(hosts, &self.dependent)?.is_empty(), "the dependent job has not waited");

        hosts.kubectl(&format!("exec job/{} -- touch /tmp/end", self.running))?;
        let jobs = format!("job/{} job/{}", self.running, self.dependent);
        hosts.kubectl(&format!("wait --for=condition=Complete --timeout=120s {jobs}")).map(drop)
    }
}

fn container(hosts: &Hosts, job: &str) -> Result<String> {
    hosts.kubectl(&format!("get pods -l job-name={job} -o jsonpath={{..containerStatuses[0].containerID}}"))
}
