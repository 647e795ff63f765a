//! One real server that several scenarios share, and a blocking client that waits while it restarts.

use anyhow::{Context, Result, bail, ensure};
use orlop_tests::{Cluster, TIMEOUT, eventually};
use parking_lot::RwLock;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

/// A PriorityClass above the default.
pub(super) const URGENT: &str = "urgent";
const JSON: &str = "application/json";

pub(super) struct Server {
    client: kube::Client,
    runtime: Runtime,
    /// Locked for writing during a restart.
    cluster: RwLock<Cluster>,
}

impl Server {
    pub(super) fn start() -> Result<Self> {
        let cluster = Cluster::dev(&["--nodes=1"])?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let client = runtime.block_on(orlop_tests::api::client(&cluster))?;
        let server = Self { client, runtime, cluster: RwLock::new(cluster) };

        // By default, one scenario's lost nodes would delay or stop the evictions of another.
        let config = json!({"nodeEvictionRate": 100, "unhealthyZoneThreshold": 1});
        let patch = json!({"spec": {"config": config}});
        eventually("the node lifecycle plugin", || {
            Ok(server.patch("/apis/orlop.dev/v1/plugins/node-lifecycle", &patch)?.then_some(()))
        })?;

        let class = json!({"metadata": {"name": URGENT}, "value": 100});
        server.create("/apis/scheduling.k8s.io/v1/priorityclasses", &class)?;
        Ok(server)
    }

    /// Runs each scenario in its own thread, and prints each failure at once.
    pub(super) fn run_all<T: Sync>(
        &self,
        scenarios: &[T],
        run: impl Fn(&T) -> Result<()> + Sync,
    ) -> Result<()> {
        let passes = |scenario| run(scenario).inspect_err(|error| eprintln!("{error:#}\n")).is_ok();
        let failed = std::thread::scope(|scope| {
            let threads: Vec<_> = scenarios.iter().map(|scenario| scope.spawn(|| passes(scenario))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join())
                .filter(|passed| !matches!(passed, Ok(true)))
                .count()
        });
        ensure!(
            failed == 0,
            "{failed} of {} scenarios failed\n{}",
            scenarios.len(),
            self.cluster.read().log_tail()
        );
        Ok(())
    }

    pub(super) fn kill_and_restart(&self) -> Result<()> {
        let mut cluster = self.cluster.write();
        cluster.kill()?;
        cluster.restart()
    }

    pub(super) fn list(&self, path: &str) -> Result<Vec<Value>> {
        let mut list =
            self.send("GET", path, JSON, None)?.with_context(|| format!("{path} is not served"))?;
        let Value::Array(items) = list["items"].take() else { bail!("{path} is not a list") };
        Ok(items)
    }

    /// Does nothing if the object exists.
    pub(super) fn create(&self, path: &str, object: &Value) -> Result<()> {
        self.send("POST", path, JSON, Some(object)).map(drop)
    }

    /// Sends a merge patch. Returns false if the object is missing or a precondition fails.
    pub(super) fn patch(&self, path: &str, patch: &Value) -> Result<bool> {
        Ok(self.send("PATCH", path, "application/merge-patch+json", Some(patch))?.is_some())
    }

    /// As [`Self::patch`], but for the status, and it keeps the conditions that the patch does not name.
    pub(super) fn patch_status(&self, path: &str, patch: &Value) -> Result<bool> {
        let path = format!("{path}/status");
        Ok(self.send("PATCH", &path, "application/strategic-merge-patch+json", Some(patch))?.is_some())
    }

    /// Does nothing if the object is missing.
    pub(super) fn delete(&self, path: &str) -> Result<()> {
        self.send("DELETE", path, JSON, None).map(drop)
    }

    /// Retries connection and server errors. Returns `None` for Not Found and Conflict.
    fn send(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>> {
        let _running = self.cluster.read();
        let body = body.map(Value::to_string).unwrap_or_default().into_bytes();

        let mut last_error = String::new();
        let response = eventually("a response", || {
            let request = http::Request::builder().method(method).uri(path);
            let response =
                self.client.request(request.header("content-type", content_type).body(body.clone())?);
            match self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, response).await })? {
                Ok(object) => Ok(Some(Some(object))),
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(Some(None)),
                Err(kube::Error::Api(status)) if status.code < 429 => bail!("{}", status.message),
                Err(error) => {
                    last_error = format!(" (after {error})");
                    Ok(None)
                }
            }
        });
        response.with_context(|| format!("{method} {path}{last_error}"))
    }
}
