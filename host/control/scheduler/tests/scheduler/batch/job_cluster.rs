//! The engine and the real Job controller in virtual time, with one node of 8 GPUs and an optional ResourceQuota.

use super::lab::{GPU, SECOND, START, builtin, timestamp};
use crate::scripted::{object, run};
use crate::world::plugins;
use orlop_apimachinery::json::{items, list, text};
use orlop_batch::{JOB_LABEL, JobStatus, SUBMISSION_ANNOTATION};
use orlop_scheduler::batch::{BatchKind, Publication};
use orlop_scheduler::engine::{Action, BindResult, Engine, Termination};
use orlop_scheduler::planner::Role;
use orlop_scheduler::profile::Profile;
use orlop_scheduler::queue::Backoff;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// By kind and name. The pods that have not ended have no kind.
type Objects = BTreeMap<(Option<BatchKind>, String), Value>;

pub(super) struct JobCluster {
    engine: Engine,
    origin: Instant,
    pub(super) now: i64,
    objects: Objects,
    /// What the engine was last told.
    announced: Objects,
    pub(super) pods: BTreeMap<String, Value>,
    failures: BTreeMap<String, Value>,
    created: u32,
    /// In GPUs. Each pod has one.
    pub(super) quota: Option<usize>,
    pub(super) is_node_dead: bool,
    /// Whether a pod that is told to stop ends with a request for a requeue.
    pub(super) traps_sigterm: bool,
    /// The reason for which the containers of newly bound pods wait.
    pub(super) waiting_reason: Option<&'static str>,
}

/// A merge patch.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else { return target.clone_from(patch) };
    for (key, value) in fields {
        merge(&mut target[key], value);
        target.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    }
}

fn has_ended(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

fn add_condition(pod: &mut Value, kind: &str, reason: &str, now: i64) {
    let condition =
        json!({"type": kind, "status": "True", "reason": reason, "lastTransitionTime": timestamp(now)});
    pod["status"]["conditions"] = items(&pod["status"]["conditions"]).cloned().chain([condition]).collect();
}

fn end(pod: &mut Value, code: i32, now: i64) {
    pod["status"]["phase"] = json!(if code == 0 { "Succeeded" } else { "Failed" });
    pod["status"]["containerStatuses"] =
        json!([{"state": {"terminated": {"exitCode": code, "finishedAt": timestamp(now)}}}]);
}

fn end_with_request(pod: &mut Value, now: i64) {
    end(pod, 99, now);
    let exit = &mut pod["status"]["containerStatuses"][0]["state"]["terminated"];
    exit["startedAt"] = json!(timestamp(START));
    exit["message"] = json!("orlop.dev/requeue");
}

impl JobCluster {
    pub(super) fn new(queue: Value) -> Self {
        let mut cluster = Self {
            engine: Engine::new(Vec::new(), Backoff::default(), 0),
            origin: Instant::now(),
            now: START,
            objects: Objects::new(),
            announced: Objects::new(),
            pods: BTreeMap::new(),
            failures: BTreeMap::new(),
            created: 0,
            quota: None,
            is_node_dead: false,
            traps_sigterm: false,
            waiting_reason: None,
        };
        cluster.object(BatchKind::Queue, "main")["spec"] = queue;
        cluster.change_leader();
        cluster
    }

    /// Returns an object, which is created if necessary.
    pub(super) fn object(&mut self, kind: BatchKind, name: &str) -> &mut Value {
        let metadata =
            json!({"namespace": "ns", "name": name, "uid": name, "creationTimestamp": timestamp(self.now)});
        self.objects.entry((Some(kind), name.to_owned())).or_insert(json!({"metadata": metadata}))
    }

    pub(super) fn job(&mut self, name: &str) -> &mut Value {
        self.object(BatchKind::Workload, name)
    }

    pub(super) fn submit(&mut self, name: &str, pods: u32) -> &mut Value {
        self.submit_part(name, pods, name, pods)
    }

    /// Creates a Job whose pods belong to a gang of `size`. They keep that size, whatever happens to the Job.
    pub(super) fn submit_part(&mut self, name: &str, pods: u32, owner: &str, size: u32) -> &mut Value {
        let submission =
            json!({"queue": "main", "mandatory": true, "owner": {"uid": owner}, "gangSize": size});
        let metadata = json!({
            "labels": {JOB_LABEL: owner, "job": name},
            "annotations": {SUBMISSION_ANNOTATION: submission.to_string(), "orlop.dev/end-time": ""},
        });
        let pod = json!({"terminationGracePeriodSeconds": 2, "containers": [{"resources": {"requests": {GPU: "1"}}}]});
        let spec = json!({
            "parallelism": pods, "completions": pods, "backoffLimit": 0, "selector": {"matchLabels": {"job": name}},
            "template": {"metadata": metadata, "spec": pod},
        });

        let job = self.job(name);
        merge(job, &json!({"metadata": metadata, "spec": spec}));
        job
    }

    pub(super) fn delete_job(&mut self, name: &str) {
        self.objects.remove(&(Some(BatchKind::Workload), name.to_owned()));
        self.pods.retain(|_, pod| pod["metadata"]["labels"]["job"] != name);
    }

    pub(super) fn status(&self, name: &str) -> Option<JobStatus> {
        let stored = self.objects.get(&(Some(BatchKind::Job), name.to_owned()))?;
        Some(serde_json::from_value(stored["status"].clone()).unwrap())
    }

    /// Returns the phase or outcome of a job, its reason, and the number of its pods that have not ended.
    pub(super) fn state(&self, name: &str) -> String {
        let status = self.status(name).unwrap();
        let phase = status.outcome.map_or(format!("{:?}", status.phase), |it| format!("{it:?}"));
        let pods =
            self.pods.values().filter(|it| it["metadata"]["labels"][JOB_LABEL] == name && !has_ended(it));
        format!("{phase}/{}/{}", status.reason, pods.count())
    }

    /// Ends some running pods of a job.
    pub(super) fn exit(&mut self, name: &str, count: usize, code: i32) {
        let pods = self.pods.values_mut().filter(|pod| pod["metadata"]["labels"][JOB_LABEL] == name);
        pods.filter(|pod| pod["status"]["phase"] == "Running")
            .take(count)
            .for_each(|pod| end(pod, code, self.now));
    }

    /// Ends a running pod of a job with a request for a requeue.
    pub(super) fn request_requeue(&mut self, name: &str) {
        let mut pods = self.pods.values_mut().filter(|pod| pod["metadata"]["labels"][JOB_LABEL] == name);
        end_with_request(pods.find(|pod| pod["status"]["phase"] == "Running").unwrap(), self.now);
    }

    fn instant(&self) -> Instant {
        self.origin + Duration::from_millis((self.now - START) as u64)
    }

    pub(super) fn change_leader(&mut self) {
        let now = self.instant();
        self.engine = Engine::new(
            vec![Profile::new("default-scheduler".to_owned(), plugins(&[]))],
            Backoff::default(),
            7,
        );
        self.engine.batch_mut().enable_publishing();
        self.engine.batch_mut().set_clock(now, self.now);
        self.engine.batch_mut().set_planner(Role::Active, Some(builtin()));
        let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"pods": "110", GPU: "8"}}});
        self.engine.node("n", Some(&object(&node)));

        self.announced.clear();
        self.announce();
        let ended: Vec<_> = self.pods.values().filter(|pod| has_ended(pod)).map(object).collect();
        self.engine.batch_loaded(&ended, now);
    }

    pub(super) fn pass(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.run_node();
            let jobs = self.objects.keys().filter(|(kind, _)| *kind == Some(BatchKind::Workload));
            for name in jobs.map(|(_, name)| name.clone()).collect::<Vec<_>>() {
                assert!((0..20).any(|_| !self.reconcile(&name)), "{name} never settles");
            }

            self.announce();
            let now = self.instant();
            run(&mut self.engine, now).into_iter().for_each(|action| self.perform(action));
            self.now += SECOND;
        }
    }

    fn used(&self) -> usize {
        self.pods.values().filter(|pod| !has_ended(pod)).count()
    }

    fn announce(&mut self) {
        if let Some(hard) = self.quota {
            let list = |amount: usize| json!({format!("requests.{GPU}"): amount.to_string()});
            self.object(BatchKind::Quota, "gpus")["status"] =
                json!({"hard": list(hard), "used": list(self.used())});
        }
        let mut all = self.objects.clone();
        for (name, pod) in &self.pods {
            all.insert((has_ended(pod).then_some(BatchKind::EndedPod), name.clone()), pod.clone());
        }

        let now = self.instant();
        let deleted = self.announced.keys().filter(|key| !all.contains_key(key));
        for key in all.keys().filter(|key| self.announced.get(key) != all.get(key)).chain(deleted) {
            let object = all.get(key).map(object);
            match key.0 {
                Some(kind) => self.engine.batch_mut().object(kind, "ns", &key.1, object.as_deref(), now),
                None => self.engine.pod("ns", &key.1, object.as_ref(), now),
            }
        }
        self.announced = all;
    }

    fn run_node(&mut self) {
        self.pods.retain(|_, pod| {
            let is_deleted = pod["metadata"]["deletionTimestamp"].is_string();
            let is_stopped = is_deleted || pod["spec"]["activeDeadlineSeconds"] == 1;
            if is_stopped && !has_ended(pod) && !self.is_node_dead {
                match self.traps_sigterm {
                    true => end_with_request(pod, self.now),
                    false => end(pod, 143, self.now),
                }
            }
            !(is_deleted && has_ended(pod) && list(&pod["metadata"]["finalizers"]).is_empty())
        });
    }

    /// Returns whether the Job controller wrote anything.
    fn reconcile(&mut self, name: &str) -> bool {
        let job = self.job(name).clone();
        let pods: Vec<_> =
            self.pods.values().filter(|pod| pod["metadata"]["labels"]["job"] == name).collect();
        let item = json!({"object": job, "inputs": {"pods": pods}, "failure": self.failures.remove(name)});
        let request = json!({"now": self.now, "items": [item]}).to_string();
        let response =
            orlop_sdk::controller::serve(&orlop_builtin_controllers::job::Job, request.as_bytes()).unwrap();
        let plan = serde_json::from_slice::<Value>(&response).unwrap()["plans"][0].take();
        assert_eq!(plan.get("error"), None);

        for write in items(&plan["writes"]) {
            let pod = self.pods.get_mut(text(&write["name"]));
            match (text(&write["op"]), pod) {
                ("create", _) => (0..write["count"].as_u64().unwrap_or(1))
                    .for_each(|_| self.create_pod(name, &write["body"])),
                ("delete", Some(pod)) => pod["metadata"]["deletionTimestamp"] = json!(timestamp(self.now)),
                ("patch", Some(pod)) => pod["metadata"]["finalizers"] = json!([]),
                ("patch", None) => merge(self.job(name), &write["body"]),
                _ => {}
            }
        }
        !list(&plan["writes"]).is_empty()
    }

    pub(super) fn create_pod(&mut self, job: &str, body: &Value) {
        if let Some(hard) = self.quota.filter(|hard| self.used() >= *hard) {
            let full = format!("requests.{GPU}={hard}");
            let message =
                format!("exceeded quota: gpus, requested: requests.{GPU}=1, used: {full}, limited: {full}");
            self.failures
                .insert(job.to_owned(), json!({"op": "create", "resource": "pods", "message": message}));
            return;
        }

        self.created += 1;
        let name = format!("{job}-{}", self.created);
        let metadata =
            json!({"namespace": "ns", "name": name, "uid": name, "creationTimestamp": timestamp(self.now)});
        let mut pod = json!({"metadata": metadata, "status": {"phase": "Pending"}});
        merge(&mut pod, body);
        self.pods.insert(name, pod);
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Bind { pod, node } => {
                self.engine.bound(&pod.uid, &node, BindResult::Bound, self.instant());
                let pod = self.pods.get_mut(&*pod.name).unwrap();
                pod["spec"]["nodeName"] = json!(node);
                add_condition(pod, "PodScheduled", "", self.now);
                match self.waiting_reason {
                    Some(reason) => {
                        pod["status"]["containerStatuses"] =
                            json!([{"name": "c", "state": {"waiting": {"reason": reason}}}])
                    }
                    None => pod["status"]["phase"] = json!("Running"),
                }
            }
            Action::Terminate { pod, cause, .. } => {
                let pod = self.pods.get_mut(&*pod.name).unwrap();
                if cause == Termination::Requeued {
                    add_condition(pod, "DisruptionTarget", orlop_batch::REQUEUED_REASON, self.now);
                    pod["metadata"]["deletionTimestamp"] = json!(timestamp(self.now));
                } else {
                    add_condition(pod, "TimeLimitExceeded", "TimeLimitExceeded", self.now);
                    pod["spec"]["activeDeadlineSeconds"] = json!(1);
                }
            }
            Action::Publish(publications) => {
                publications.into_iter().for_each(|publication| self.publish(publication));
                self.engine.batch_mut().published(Vec::new());
            }
            _ => {}
        }
    }

    fn publish(&mut self, publication: Publication) {
        match publication {
            Publication::Job { key, status: None, .. } => {
                _ = self.objects.remove(&(Some(BatchKind::Job), key.1.to_string()))
            }
            Publication::Job { key, status, .. } => {
                self.object(BatchKind::Job, &key.1)["status"] = json!(status)
            }
            Publication::Hold { key } => self.object(BatchKind::Job, &key.1)["spec"]["hold"] = json!(true),
            Publication::Workload { name, patch, .. } => {
                merge(&mut self.job(&name)["status"], &patch["status"])
            }
            Publication::Pod { pod, patch } => {
                let pod = self.pods.get_mut(&*pod.name).unwrap();
                merge(&mut pod["metadata"], &patch["metadata"]);
                for condition in items(&patch["status"]["conditions"]) {
                    add_condition(pod, text(&condition["type"]), text(&condition["reason"]), self.now);
                }
            }
            Publication::Queue { name, status } => {
                self.object(BatchKind::Queue, &name)["status"] = json!(status)
            }
            Publication::Usage { .. } => {}
        }
    }
}
