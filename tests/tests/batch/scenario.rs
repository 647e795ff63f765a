//! A namespace with its own queue, fake nodes and GPU resource name, so that scenarios can share a server.
//!
//! A scenario advances in rounds. Timeouts count rounds, which take longer on a slow host.

use super::container::{Cause, Container, State};
use super::kubelet::Kubelet;
use super::objects::{
    Snapshot, find, gpus, is_finished, is_placed, is_terminal, name, node_name, text, total,
};
use super::server::Server;
use super::workload::Workload;
use anyhow::{Result, anyhow, bail, ensure};
use jiff::Timestamp;
use orlop_tests::eventually;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

pub(super) const QUEUES: &str = "/apis/orlop.dev/v1/batchqueues";
/// The most rounds in a second.
pub(super) const ROUNDS_PER_SECOND: u64 = 3;
/// Twice the time for which a gang waits for a replacement.
pub(super) const TIMEOUT_ROUNDS: u64 = 120 * ROUNDS_PER_SECOND;

pub(super) struct Scenario<'a> {
    pub(super) server: &'a Server,
    /// The name of the namespace and the queue.
    pub(super) name: String,
    pub(super) resource: String,
    pub(super) kubelets: Vec<Kubelet<'a>>,
    /// The objects at the start of the last round.
    pub(super) snapshot: Snapshot,
    /// The rounds since a container last changed its state.
    pub(super) idle_rounds: u64,
    history: Vec<String>,
}

impl<'a> Scenario<'a> {
    /// Runs `steps` in a new namespace. An error includes the history and the unfinished objects.
    pub(super) fn run(
        server: &'a Server,
        name: &str,
        steps: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let mut scenario = Self {
            server,
            name: name.to_owned(),
            resource: format!("example.com/gpu-{name}"),
            kubelets: Vec::new(),
            snapshot: Snapshot::default(),
            idle_rounds: 0,
            history: Vec::new(),
        };

        server.create("/api/v1/namespaces", &json!({"metadata": {"name": name}}))?;
        eventually("the ServiceAccount", || Ok(scenario.list("serviceaccounts")?.pop()))?;

        steps(&mut scenario).map_err(|error| anyhow!("=== {name}: {error:#}\n{}", scenario.describe()))
    }

    /// The path of a collection in the namespace.
    pub(super) fn path(&self, resource: &str) -> String {
        let group = match resource {
            "jobs" => "apis/batch",
            "queuedjobs" => "apis/orlop.dev",
            _ => "api",
        };
        format!("/{group}/v1/namespaces/{}/{resource}", self.name)
    }

    pub(super) fn list(&self, resource: &str) -> Result<Vec<Value>> {
        self.server.list(&self.path(resource))
    }

    pub(super) fn log(&mut self, line: &str) {
        self.history.push(format!("{} {line}", Timestamp::now().strftime("%T%.3f")));
    }

    pub(super) fn add_node(&mut self, gpus: u64) -> Result<()> {
        let name = format!("{}-node-{}", self.name, self.kubelets.len());
        self.log(&format!("node {name}: {gpus} GPUs"));
        self.kubelets.push(Kubelet::register(self.server, name, &self.resource, gpus)?);
        Ok(())
    }

    pub(super) fn add_queue(&mut self, suffix: &str, mut spec: Value) -> Result<()> {
        let name = format!("{}{suffix}", self.name);
        self.log(&format!("queue {name}: {spec}"));
        spec["namespaces"] = json!([self.name]);
        spec["priorityClasses"] = json!([super::server::URGENT]);
        self.server.create(QUEUES, &json!({"metadata": {"name": name}, "spec": spec}))
    }

    pub(super) fn set_quota(&self, gpus: u64) -> Result<()> {
        let path = self.path("resourcequotas");
        let hard = json!({format!("requests.{}", self.resource): gpus.to_string()});
        let quota = json!({"metadata": {"name": "gpus"}, "spec": {"hard": hard}});
        if !self.server.patch(&format!("{path}/gpus"), &quota)? {
            self.server.create(&path, &quota)?;
        }

        eventually("the quota to take effect", || {
            Ok((find(&self.server.list(&path)?, "gpus")["status"]["hard"] == hard).then_some(()))
        })
    }

    pub(super) fn submit(&self, workload: &Workload) -> Result<()> {
        self.server.create(&self.path("jobs"), &workload.manifest(&self.name, &self.resource))
    }

    pub(super) fn patch_job(&self, job: &str, patch: &Value) -> Result<()> {
        self.server.patch(&format!("{}/{job}", self.path("jobs")), patch).map(drop)
    }

    /// Does nothing if the Job has no QueuedJob.
    pub(super) fn patch_queued_job(&self, job: &str, spec: &Value) -> Result<()> {
        let queued_job = name(self.snapshot.queued_job(job));
        if !queued_job.is_empty() {
            self.server
                .patch(&format!("{}/{queued_job}", self.path("queuedjobs")), &json!({"spec": spec}))?;
        }
        Ok(())
    }

    pub(super) fn delete_job(&self, job: &str) -> Result<()> {
        self.server.delete(&format!("{}/{job}?propagationPolicy=Background", self.path("jobs")))
    }

    /// All containers that a Job has had.
    pub(super) fn containers(&self, job: &str) -> impl Iterator<Item = &Container> {
        self.kubelets.iter().flat_map(|kubelet| kubelet.containers.values()).filter(move |it| it.job == job)
    }

    /// Makes one running container of a Job exit, if it has any.
    pub(super) fn exit_one(&mut self, job: &str, code: u64) {
        let mut containers = self.kubelets.iter_mut().flat_map(|kubelet| kubelet.containers.values_mut());
        if let Some(container) = containers.find(|it| it.job == job && it.state == State::Running) {
            container.terminate(Cause::Program, code);
        }
    }

    /// Reads the objects, checks that no node is overcommitted, and lets each kubelet act.
    pub(super) fn round(&mut self) -> Result<()> {
        let start = Instant::now();
        self.refresh()?;

        let mut changes = Vec::new();
        for kubelet in &mut self.kubelets {
            let pods =
                self.snapshot.pods.iter().filter(|pod| is_placed(pod) && node_name(pod) == kubelet.name);
            let requested: u64 = pods.map(gpus).sum();
            ensure!(requested <= kubelet.gpus, "{} is overcommitted with {requested} GPUs", kubelet.name);
            changes.extend(kubelet.sync(&self.snapshot.pods)?);
        }

        self.idle_rounds = if changes.is_empty() { self.idle_rounds + 1 } else { 0 };
        for change in changes {
            self.log(&change);
        }

        // A busy server gets more time for its controllers.
        let interval = Duration::from_millis(1000 / ROUNDS_PER_SECOND);
        std::thread::sleep(start.elapsed().clamp(interval, Duration::from_secs(1)));
        Ok(())
    }

    /// Runs rounds until `check` passes.
    pub(super) fn wait_until(&mut self, check: impl Fn(&Self) -> Result<()>) -> Result<()> {
        for _ in 0..TIMEOUT_ROUNDS {
            self.round()?;
            if check(self).is_ok() {
                return Ok(());
            }
        }
        check(self)
    }

    /// Checks that the scenario's queues neither count nor charge any pod.
    pub(super) fn check_released(&self) -> Result<()> {
        let usages = self.server.list("/apis/orlop.dev/v1/queueusages")?;
        for queue in self.server.list(QUEUES)?.iter().filter(|it| it["spec"]["namespaces"][0] == self.name) {
            let status = &queue["status"];
            ensure!(total(&status["allocated"]) == 0, "queue {} still counts pods: {status}", name(queue));

            let mut records = usages.iter().map(|it| &it["usage"]).filter(|it| it["queue"] == name(queue));
            if let Some(record) = records.find(|record| total(&record["allocated"]) > 0) {
                bail!("pods are still charged: {record}");
            }
        }
        Ok(())
    }

    fn refresh(&mut self) -> Result<()> {
        let snapshot = Snapshot {
            pods: self.list("pods")?,
            jobs: self.list("jobs")?,
            queued_jobs: self.list("queuedjobs")?,
        };

        let summary = |status: &Value| ["phase", "reason", "outcome"].map(|key| text(&status[key])).join(" ");
        for job in snapshot.jobs.iter().map(name) {
            let status = snapshot.status(job);
            if summary(status) != summary(self.snapshot.status(job)) {
                self.log(&format!("job {job}: {} {}", summary(status), text(&status["message"])));
            }
        }
        self.snapshot = snapshot;
        Ok(())
    }

    fn describe(&self) -> String {
        let mut lines = vec!["--- history ---".to_owned(), self.history.join("\n")];

        lines.push("--- unfinished objects ---".to_owned());
        for job in self.snapshot.jobs.iter().filter(|job| !is_finished(job)) {
            lines.push(format!("Job {}: {}", name(job), job["status"]));
        }
        for job in self.snapshot.queued_jobs.iter().filter(|job| job["status"]["phase"] != "Finished") {
            lines.push(format!("QueuedJob {}: {} {}", name(job), job["spec"], job["status"]));
        }
        for pod in self.snapshot.pods.iter().filter(|pod| !is_terminal(pod)) {
            let deleted = &pod["metadata"]["deletionTimestamp"];
            lines.push(format!(
                "Pod {} on {:?}, deleted {deleted}: {}",
                name(pod),
                node_name(pod),
                pod["status"]
            ));
        }
        lines.join("\n")
    }
}
