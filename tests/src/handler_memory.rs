//! Measures the memory that Python controllers add to a master.

use crate::author::{Project, configure, plugin_cache};
use crate::{Cluster, eventually, repository, succeed};
use anyhow::{Context, Result};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;

/// The limit of handlers that wait for one endpoint.
pub const HANDLERS: usize = 32;
/// The limit of those in one namespace.
const PER_NAMESPACE: usize = 8;

/// A development cluster with a Python controller, whose handler waits for an endpoint.
pub struct WaitingHandlers {
    cluster: Cluster,
    endpoint: TcpListener,
}

impl WaitingHandlers {
    /// Starts the cluster, and lets the controller handle one object.
    pub fn start() -> Result<Self> {
        let cluster = Cluster::dev(&["--nodes=1", "--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
        cluster.apply(&fs::read_to_string(fixture("crd.yaml"))?)?;
        let endpoint = TcpListener::bind("127.0.0.1:0")?;
        endpoint.set_nonblocking(true)?;

        let stage = Self { cluster, endpoint };
        stage.install("waiting")?;
        stage.cluster.apply(&thing("default", "first"))?;
        respond(stage.next_request()?)?;
        stage.cluster.wait_for(&["thing", "first"], "{.status.value}", "done")?;
        Ok(stage)
    }

    /// Builds and installs the controller under a name, and returns its module.
    pub fn install(&self, name: &str) -> Result<Vec<u8>> {
        let project = Project::new(name, "controller", "python")?;
        fs::copy(fixture("waiting.py"), project.path("plugin.py"))?;
        project.plugin(&["build"])?;
        let module = project.path(&format!("target/orlop/{name}.wasm"));

        let address = self.endpoint.local_addr()?;
        let endpoint = format!("--endpoint=api=http://{address},concurrency={HANDLERS},timeout-seconds=60");
        let mut apply = self.cluster.command("orlop");
        succeed(configure(apply.args(["plugin", "apply", "--grant", &endpoint]).arg(&module))?)?;
        Ok(fs::read(module)?)
    }

    /// Returns the master's proportional set size.
    pub fn mebibytes(&self) -> Result<f64> {
        let pid = self.cluster.pid().context("the master is not running")?;
        let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
        let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:")).context("no Pss")?;
        Ok(line.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
    }

    /// Returns the mebibytes that [`HANDLERS`] waiting handlers add, and lets them finish.
    pub fn cost_of_waiting(&self) -> Result<f64> {
        let namespace = |number: usize| format!("team-{}", number / PER_NAMESPACE);
        for number in (0..HANDLERS).step_by(PER_NAMESPACE) {
            self.cluster.kubectl(&["create", "namespace", &namespace(number)])?;
        }
        let before = self.mebibytes()?;

        let things: Vec<String> = (0..HANDLERS).map(|n| thing(&namespace(n), &format!("t{n}"))).collect();
        self.cluster.apply(&things.join("\n---\n"))?;
        let requests = (0..HANDLERS).map(|_| self.next_request()).collect::<Result<Vec<_>>>()?;
        let added = self.mebibytes()? - before;

        requests.into_iter().try_for_each(respond)?;
        let all_done = vec!["done"; HANDLERS + 1].join(" ");
        self.cluster.wait_for(&["things", "-A"], "{.items[*].status.value}", &all_done)?;
        Ok(added)
    }

    fn next_request(&self) -> Result<TcpStream> {
        eventually("a handler's request", || Ok(self.endpoint.accept().ok().map(|(stream, _)| stream)))
    }
}

fn fixture(name: &str) -> PathBuf {
    repository().join("tests/fixtures/handlers").join(name)
}

fn thing(namespace: &str, name: &str) -> String {
    format!("apiVersion: example.org/v1\nkind: Thing\nmetadata: {{namespace: {namespace}, name: {name}}}")
}

fn respond(mut request: TcpStream) -> Result<()> {
    for line in BufReader::new(&request).lines() {
        if line?.is_empty() {
            break;
        }
    }
    Ok(request.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\ndone")?)
}
