//! A cluster of GPU nodes in virtual time: the API's objects, a Job controller, and leaders that can crash.

use super::claims::{Dra, Gpus};
use crate::scripted::{object, run};
use crate::world::plugins;
use jiff::Timestamp;
use orlop_batch::{JOB_LABEL, JobStatus, Owner, SUBMISSION_ANNOTATION, Span, Submission, Topology};
use orlop_plugin_batch_planner::BatchPlanner;
use orlop_scheduler::batch::{BatchKind, Publication};
use orlop_scheduler::engine::{Action, BindResult, Engine, Termination};
use orlop_scheduler::framework::PluginError;
use orlop_scheduler::planner::{Planner, Role};
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use orlop_sdk::planner::{Driver, Planner as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) const GPU: &str = "nvidia.com/gpu";
pub(super) const SECOND: i64 = 1000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
/// 2026-03-02T22:00:00Z, so that tests cross midnight.
pub(super) const START: i64 = 1_772_488_800_000;

pub(super) fn timestamp(time: i64) -> String {
    Timestamp::from_millisecond(time).unwrap().to_string()
}

/// A planner that is a function.
pub(super) struct Scripted<F>(pub(super) F);

impl<F: FnMut(&[u8]) -> Result<Vec<u8>, PluginError> + Send> Planner for Scripted<F> {
    fn name(&self) -> &str {
        "Test"
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
        self.0(request)
    }
}

/// The built-in planner. It runs on a thread of its own, because the SDK's driver is not `Send`.
pub(super) fn builtin() -> Box<dyn Planner> {
    let ((requests, received), (respond, responses)) =
        (std::sync::mpsc::channel::<Vec<u8>>(), std::sync::mpsc::channel());
    std::thread::spawn(move || {
        let mut driver = Driver::new(BatchPlanner::new(b"{}").unwrap());
        received.into_iter().for_each(|request| respond.send(driver.serve(&request).unwrap()).unwrap());
    });
    Box::new(Scripted(move |request: &[u8]| {
        requests.send(request.to_vec()).unwrap();
        Ok(responses.recv().unwrap())
    }))
}

#[derive(Clone, Debug)]
pub(crate) struct Spec {
    pub(super) queue: String,
    pub(super) user: String,
    pub(super) pods: u32,
    pub(super) gpus: i64,
    pub(super) run_time: i64,
    pub(super) time_limit: Option<i64>,
    pub(super) priority: i32,
    pub(super) topology: Option<Topology>,
    pub(super) source: Gpus,
}

/// A job in the queue `main` that runs exactly until its time limit.
pub(crate) fn job(pods: u32, gpus: i64, run_time: i64) -> Spec {
    let (queue, user) = ("main".to_owned(), "ada".to_owned());
    Spec {
        queue,
        user,
        pods,
        gpus,
        run_time,
        time_limit: Some(run_time),
        priority: 0,
        topology: None,
        source: Gpus::Resource,
    }
}

#[derive(Debug)]
pub(super) struct Job {
    pub(super) spec: Spec,
    /// The times at which it came to have all its pods.
    pub(super) starts: Vec<i64>,
    /// When it completes, while it has all its pods.
    end: Option<i64>,
    /// `Ok` if it has completed, and `Err` if it was stopped at its time limit.
    pub(super) result: Option<Result<(), ()>>,
    pub(super) evicted_pods: u32,
    /// When it last lost a pod, or a binding.
    pub(super) disturbed: i64,
}

pub(super) struct Pod {
    pub(super) job: String,
    pub(super) value: Value,
    /// Its node, and since when it has had that.
    pub(super) bound: Option<(String, i64)>,
}

/// The time for which a pod had a node.
pub(super) struct Run {
    pub(super) job: String,
    pub(super) from: i64,
    pub(super) to: i64,
    /// Whether the pod no longer exists.
    pub(super) is_deleted: bool,
}

pub(crate) struct Lab {
    pub(crate) engine: Engine,
    origin: Instant,
    pub(super) now: i64,
    more_plugins: Box<dyn Fn() -> Vec<Enabled>>,
    pub(super) nodes: BTreeMap<String, Value>,
    pub(super) objects: BTreeMap<(BatchKind, String), Value>,
    pub(super) jobs: BTreeMap<String, Job>,
    /// The pods that have not ended.
    pub(super) pods: BTreeMap<String, Pod>,
    succeeded: Vec<Value>,
    pub(super) runs: Vec<Run>,
    created: u32,
    /// The number of bindings that succeed before the leader crashes.
    pub(super) crashes_after: Option<u32>,
    /// The number of bindings that the API server rejects.
    pub(super) rejects_bindings: u32,
    /// The usage of deleted pods that a leader had not stored when it crashed, in GPU milliseconds.
    pub(super) unrecoverable: i64,
    runs_before_takeover: usize,
    /// The reason and message of each pod's condition.
    pub(super) conditions: BTreeMap<String, (&'static str, String)>,
    pub(super) dra: Dra,
}

impl Lab {
    /// Creates nodes with 8 GPUs, two in each rack, and the queue `main`.
    pub(super) fn new(nodes: usize) -> Self {
        Self::with_plugins(nodes, Vec::new)
    }

    pub(crate) fn with_plugins(nodes: usize, more_plugins: impl Fn() -> Vec<Enabled> + 'static) -> Self {
        let mut lab = Self {
            engine: Engine::new(Vec::new(), Backoff::default(), 0),
            origin: Instant::now(),
            now: START,
            more_plugins: Box::new(more_plugins),
            nodes: BTreeMap::new(),
            objects: BTreeMap::new(),
            jobs: BTreeMap::new(),
            pods: BTreeMap::new(),
            succeeded: Vec::new(),
            runs: Vec::new(),
            created: 0,
            crashes_after: None,
            rejects_bindings: 0,
            unrecoverable: 0,
            runs_before_takeover: 0,
            conditions: BTreeMap::new(),
            dra: Dra::default(),
        };
        lab.change_leader(0);
        (0..nodes).for_each(|number| lab.add_node(number));
        lab.queue("main", json!({}));
        lab
    }

    pub(crate) fn instant(&self) -> Instant {
        self.origin + Duration::from_millis((self.now - START) as u64)
    }

    pub(super) fn add_node(&mut self, number: usize) {
        let name = format!("n{number}");
        let node = json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "rack": format!("r{}", number / 2)}},
            "status": {"allocatable": {"cpu": "64", "memory": "64Gi", "pods": "110", GPU: if self.dra.is_on() { "0" } else { "8" }}},
        });
        self.engine.node(&name, Some(&object(&node)));
        self.nodes.insert(name, node);
    }

    /// Deletes a node and its pods, which their Jobs replace.
    pub(super) fn lose_node(&mut self, name: &str) {
        self.nodes.remove(name);
        self.engine.node(name, None);
        let lost =
            self.pods.iter().filter(|(_, pod)| pod.bound.as_ref().is_some_and(|(node, _)| node == name));
        lost.map(|(name, _)| name.clone()).collect::<Vec<_>>().iter().for_each(|pod| self.replace(pod));
    }

    pub(super) fn queue(&mut self, name: &str, mut spec: Value) {
        spec.as_object_mut().unwrap().entry("namespaces").or_insert(json!(["*"]));
        self.put(BatchKind::Queue, name, "spec", spec);
    }

    /// Sets a top-level field of an object, which is created if necessary.
    pub(super) fn put(&mut self, kind: BatchKind, name: &str, field: &str, value: Value) {
        let stored =
            self.objects.entry((kind, name.to_owned())).or_insert(json!({"metadata": {"name": name}}));
        stored[field] = value;
        self.announce(kind, name);
    }

    pub(super) fn remove(&mut self, kind: BatchKind, name: &str) {
        self.objects.remove(&(kind, name.to_owned()));
        self.announce(kind, name);
    }

    fn announce(&mut self, kind: BatchKind, name: &str) {
        let (stored, now) = (self.objects.get(&(kind, name.to_owned())).map(object), self.instant());
        self.engine.batch_mut().object(
            kind,
            if kind == BatchKind::Job { "ns" } else { "" },
            name,
            stored.as_deref(),
            now,
        );
    }

    /// Returns the stored status of a job.
    pub(super) fn status(&self, job: &str) -> Option<JobStatus> {
        serde_json::from_value(self.objects.get(&(BatchKind::Job, job.to_owned()))?["status"].clone()).ok()
    }

    /// Returns the stored GPU hours of all accounts.
    pub(super) fn gpu_hours(&self) -> f64 {
        let records = self.objects.iter().filter(|((kind, _), _)| *kind == BatchKind::Usage);
        let days = records.flat_map(|(_, record)| record["usage"]["days"].as_array().unwrap());
        days.filter_map(|day| day["hours"][GPU].as_f64()).sum()
    }

    pub(crate) fn submit(&mut self, name: &str, spec: Spec) {
        let pods = spec.pods;
        let job = Job { spec, starts: Vec::new(), end: None, result: None, evicted_pods: 0, disturbed: 0 };
        self.jobs.insert(name.to_owned(), job);
        (0..pods).for_each(|_| _ = self.create_pod(name));
    }

    /// Creates a pod of a job, without a queue if the job's is empty.
    pub(super) fn create_pod(&mut self, job: &str) -> String {
        let spec = &self.jobs[job].spec;
        self.created += 1;
        let name = format!("{job}-{}", self.created);
        let submission = Submission {
            queue: spec.queue.clone(),
            user: spec.user.clone(),
            owner: Owner { name: job.to_owned(), ..Owner::default() },
            gang_size: spec.pods,
            time_limit: spec.time_limit.map(|limit| Span(limit as u64)),
            topology: spec.topology.clone(),
            ..Submission::default()
        };
        let mut value = json!({
            "metadata": {
                "namespace": "ns", "name": name, "uid": name, "creationTimestamp": timestamp(self.now),
                "resourceVersion": self.created.to_string(),
                "ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": job, "uid": job, "controller": true}],
            },
            "spec": {
                "priority": spec.priority, "terminationGracePeriodSeconds": 0,
                "containers": [{"resources": {"requests": {"cpu": "1", GPU: spec.gpus.to_string()}}}],
            },
            "status": {"phase": "Pending"},
        });
        if !spec.queue.is_empty() {
            value["metadata"]["labels"] = json!({JOB_LABEL: job});
            value["metadata"]["annotations"] = json!({SUBMISSION_ANNOTATION: json!(submission).to_string()});
        }
        self.add_claim(&mut value, &spec.clone());
        self.engine.pod("ns", &name, Some(&object(&value)), self.instant());
        self.pods.insert(name.clone(), Pod { job: job.to_owned(), value, bound: None });
        name
    }

    /// Ends a pod. One that is not deleted stays in the API as succeeded.
    pub(super) fn end_pod(&mut self, name: &str, is_deleted: bool) -> String {
        let Pod { job, mut value, bound } = self.pods.remove(name).unwrap();
        self.engine.pod("ns", name, None, self.instant());
        self.runs.extend(bound.map(|(_, from)| Run { job: job.clone(), from, to: self.now, is_deleted }));
        if !is_deleted {
            value["status"]["containerStatuses"] =
                json!([{"state": {"terminated": {"finishedAt": timestamp(self.now)}}}]);
            self.succeeded.push(value);
        }
        job
    }

    /// Deletes a pod, and creates another for its job.
    pub(super) fn replace(&mut self, pod: &str) {
        let job = self.end_pod(pod, true);
        let state = self.jobs.get_mut(&job).unwrap();
        (state.end, state.disturbed) = (None, self.now);
        if state.result.is_none() {
            self.create_pod(&job);
        }
    }

    pub(super) fn pods_of(&self, job: &str) -> Vec<String> {
        self.pods.iter().filter(|(_, pod)| pod.job == job).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the nodes of a job's bound pods, sorted.
    pub(crate) fn nodes_of(&self, job: &str) -> Vec<&str> {
        let pods = self.pods.values().filter(|pod| pod.job == job);
        let mut nodes: Vec<&str> = pods.filter_map(|pod| Some(pod.bound.as_ref()?.0.as_str())).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Returns the whole seconds from the beginning to each start of a job.
    pub(super) fn starts(&self, job: &str) -> Vec<i64> {
        self.jobs[job].starts.iter().map(|start| (start - START) / SECOND).collect()
    }

    /// Replaces the leader without any notice. No scheduler runs during `outage`.
    pub(super) fn change_leader(&mut self, outage: i64) {
        for run in self.runs[self.runs_before_takeover..].iter().filter(|run| run.is_deleted) {
            let spec = &self.jobs[&run.job].spec;
            let mut records = self.objects.values().map(|it| &it["usage"]);
            let record = records.find(|it| it["queue"] == *spec.queue && it["user"] == *spec.user);
            let stored = record
                .map_or(0, |it| it["asOf"].as_str().unwrap().parse::<Timestamp>().unwrap().as_millisecond());
            self.unrecoverable += spec.gpus * (run.to - stored.max(run.from)).max(0);
        }
        let end = self.now + outage;
        while let Some(time) = self.next_completion().filter(|time| *time <= end) {
            self.now = time;
            self.complete_jobs();
        }
        (self.now, self.runs_before_takeover) = (end, self.runs.len());
        let now = self.instant();
        let plugins = plugins(&[]).into_iter().chain((self.more_plugins)()).collect();
        self.engine =
            Engine::new(vec![Profile::new("default-scheduler".to_owned(), plugins)], Backoff::default(), 7);
        self.engine.batch_mut().enable_publishing();
        self.engine.batch_mut().set_clock(now, self.now);
        self.engine.batch_mut().set_report_interval(Duration::from_secs(5));
        self.engine.batch_mut().set_planner(Role::Active, Some(builtin()));
        self.announce_devices();
        self.nodes.iter().for_each(|(name, node)| self.engine.node(name, Some(&object(node))));
        self.pods.iter().for_each(|(name, pod)| self.engine.pod("ns", name, Some(&object(&pod.value)), now));
        self.objects
            .keys()
            .cloned()
            .collect::<Vec<_>>()
            .iter()
            .for_each(|(kind, name)| self.announce(*kind, name));
        self.engine.batch_loaded(&self.succeeded.iter().map(object).collect::<Vec<_>>(), now);
    }

    fn next_completion(&self) -> Option<i64> {
        self.jobs.values().filter_map(|job| job.end).min()
    }

    fn complete_jobs(&mut self) {
        let due = self.jobs.iter().filter(|(_, job)| job.end.is_some_and(|end| end <= self.now));
        for name in due.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let job = self.jobs.get_mut(&name).unwrap();
            (job.end, job.result) = (None, Some(Ok(())));
            self.pods_of(&name).iter().for_each(|pod| _ = self.end_pod(pod, false));
        }
    }

    pub(crate) fn pass(&mut self, time: i64) {
        self.pass_checking(time, |_| {});
    }

    /// Lets time pass, and calls `check` whenever the scheduler is idle.
    pub(super) fn pass_checking(&mut self, time: i64, mut check: impl FnMut(&Self)) {
        let end = self.now + time;
        loop {
            self.complete_jobs();
            let now = self.instant();
            let actions = run(&mut self.engine, now);
            if !actions.is_empty() {
                _ = actions.into_iter().try_for_each(|action| self.perform(action));
                continue;
            }
            // The scheduler always learns that a pod has ended before its claims are deallocated.
            if self.deallocate() {
                continue;
            }
            check(self);
            let wakeup = self
                .engine
                .next_wakeup()
                .map(|at| START + (at - self.origin).as_micros().div_ceil(1000) as i64);
            assert!(
                wakeup.is_none_or(|at| at > self.now),
                "the engine is idle but requests an immediate wakeup"
            );
            let Some(next) = wakeup.into_iter().chain(self.next_completion()).min().filter(|at| *at <= end)
            else {
                break;
            };
            self.now = next;
        }
        self.now = self.now.max(end);
    }

    /// Fails if the leader has crashed, and its remaining actions are lost.
    fn perform(&mut self, action: Action) -> Result<(), ()> {
        match action {
            Action::Bind { pod, node } => return self.bind(&pod.name, &node),
            Action::Terminate { pod, cause, .. } => {
                let Some(job) = self.pods.get(&*pod.name).and_then(|pod| self.jobs.get_mut(&pod.job)) else {
                    return Ok(());
                };
                match cause {
                    Termination::Requeued => job.evicted_pods += 1,
                    Termination::TimeLimit { .. } => job.result = Some(Err(())),
                }
                self.replace(&pod.name);
            }
            Action::Write { pod, writes, ticket, .. } => {
                let result =
                    writes.iter().try_for_each(|write| self.write(&serde_json::from_slice(write).unwrap()));
                self.engine.written(&pod.uid, ticket, result, self.instant());
            }
            Action::ReleaseClaim { pod, claim } => self.unreserve(&claim, &pod.uid),
            Action::Evict { pod, .. } => self.replace(&pod.name),
            Action::Condition { pod, reason, message, .. } => {
                self.conditions.insert(pod.name.to_string(), (reason, message.to_string()));
            }
            Action::Publish(publications) => {
                for publication in publications {
                    match publication {
                        Publication::Job { key, status: None, .. } => self.remove(BatchKind::Job, &key.1),
                        Publication::Job { key, status, .. } => {
                            self.put(BatchKind::Job, &key.1, "status", json!(status))
                        }
                        Publication::Hold { .. } | Publication::Workload { .. } | Publication::Pod { .. } => {
                        }
                        Publication::Queue { name, status } => {
                            self.put(BatchKind::Queue, &name, "status", json!(status))
                        }
                        Publication::Usage { name, record } => {
                            self.put(BatchKind::Usage, &name, "usage", json!(record))
                        }
                    }
                }
                self.engine.batch_mut().published(Vec::new());
            }
            _ => {}
        }
        Ok(())
    }

    fn bind(&mut self, name: &str, node: &str) -> Result<(), ()> {
        let (uid, now) = (name.into(), self.instant());
        let Some(pod) = self.pods.get_mut(name) else {
            self.engine.bound(&uid, node, BindResult::Gone, now);
            return Ok(());
        };
        let job = self.jobs.get_mut(&pod.job).unwrap();
        if self.crashes_after.take_if(|left| *left == 0).is_some() {
            job.disturbed = self.now;
            self.change_leader(0);
            return Err(());
        }
        if self.rejects_bindings > 0 {
            (self.rejects_bindings, job.disturbed) = (self.rejects_bindings - 1, self.now);
            self.engine.bound(&uid, node, BindResult::Failed("a webhook denied it".to_owned()), now);
            return Ok(());
        }
        self.crashes_after.iter_mut().for_each(|left| *left -= 1);
        assert!(pod.bound.replace((node.to_owned(), self.now)).is_none(), "{name} is bound twice");
        pod.value["spec"]["nodeName"] = json!(node);
        let scheduled =
            json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": timestamp(self.now)});
        pod.value["status"]["phase"] = json!("Running");
        pod.value["status"]["conditions"] = json!([scheduled]);
        self.engine.bound(&uid, node, BindResult::Bound, now);
        self.engine.pod("ns", name, Some(&object(&pod.value)), now);
        let name = pod.job.clone();
        let bound = self.nodes_of(&name).len();
        let job = self.jobs.get_mut(&name).unwrap();
        if bound == job.spec.pods as usize {
            job.starts.push(self.now);
            job.end = Some(self.now + job.spec.run_time);
        }
        Ok(())
    }
}
