//! A simulated API server with one Job and its pods.

use crate::job::Job;
use orlop_sdk::controller::{now_text, parse_time, serve};
use serde_json::{Value, json};

const START: &str = "2026-01-01T00:00:00Z";

/// The plan for one item.
pub(super) fn ask(item: &Value, now: i64) -> Value {
    let request = json!({"now": now, "items": [item]});
    let answer = serve(&Job, request.to_string().as_bytes()).unwrap();
    let plan = serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone();
    assert_eq!(plan.get("error"), None);
    plan
}

pub(super) struct Cluster {
    pub(super) job: Value,
    pub(super) pods: Vec<Value>,
    /// Reasons, in order.
    pub(super) events: Vec<String>,
    /// The requeue time of the last plan.
    pub(super) again: Option<i64>,
    /// Pods that are deleted stay until [`Cluster::stop`].
    pub(super) is_graceful: bool,
    /// Interrupts each plan after this many writes, as if the controller had stopped.
    pub(super) breaks_after: usize,
    /// The failure that the next reconciliation is told about.
    pub(super) failure: Value,
    memo: Value,
    now: i64,
    made: usize,
}

impl Cluster {
    pub(super) fn new(spec: Value) -> Self {
        let labels = json!({"batch.kubernetes.io/controller-uid": "job"});
        let mut job = json!({
            "metadata": {"name": "pi", "namespace": "default", "uid": "job", "resourceVersion": "1"},
            "spec": {"parallelism": 1, "backoffLimit": 6, "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels},
                    "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}},
            "status": {}});
        merge(&mut job["spec"], &spec);
        Self {
            job,
            pods: Vec::new(),
            events: Vec::new(),
            again: None,
            is_graceful: false,
            breaks_after: usize::MAX,
            failure: Value::Null,
            memo: Value::Null,
            now: parse_time(START).unwrap(),
            made: 0,
        }
    }

    pub(super) fn status(&self) -> &Value {
        &self.job["status"]
    }

    /// Returns the active pods.
    pub(super) fn living(&self) -> Vec<&Value> {
        let over = |p: &Value| matches!(p["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        self.pods.iter().filter(|p| !over(p) && p["metadata"].get("deletionTimestamp").is_none()).collect()
    }

    /// Returns the types and reasons of the true conditions.
    pub(super) fn conditions(&self) -> Vec<String> {
        let all = self.status()["conditions"].as_array().cloned().unwrap_or_default();
        let holds = all.iter().filter(|c| c["status"] == "True");
        holds.map(|c| format!("{} {}", c["type"].as_str().unwrap(), c["reason"].as_str().unwrap())).collect()
    }

    pub(super) fn pass(&mut self, seconds: i64) {
        self.now += seconds * 1000;
    }

    /// Terminates a pod in the given phase.
    pub(super) fn end(&mut self, pod: usize, phase: &str) {
        self.exit(pod, phase, i64::from(phase == "Failed"));
    }

    pub(super) fn exit(&mut self, pod: usize, phase: &str, code: i64) {
        let ended = json!({"exitCode": code, "startedAt": START, "finishedAt": now_text(self.now)});
        self.pods[pod]["status"] =
            json!({"phase": phase, "containerStatuses": [{"name": "c", "state": {"terminated": ended}}]});
    }

    /// Deletes a pod, as a user would.
    pub(super) fn delete(&mut self, uid: &str) {
        let Some(at) = self.pods.iter().position(|p| p["metadata"]["uid"] == uid) else { return };
        self.pods[at]["metadata"]["deletionTimestamp"] = json!(now_text(self.now));
        if !self.is_graceful {
            self.stop();
        }
    }

    /// Stops the terminating pods, and removes those without finalizers.
    pub(super) fn stop(&mut self) {
        self.pods.retain(|p| {
            let held = p["metadata"]["finalizers"].as_array().is_some_and(|f| !f.is_empty());
            p["metadata"].get("deletionTimestamp").is_none() || held
        });
    }

    /// Reconciles until there are no more writes.
    pub(super) fn settle(&mut self) {
        for _ in 0..100 {
            if self.step() == 0 {
                return;
            }
        }
        panic!("never settles: {:#}", self.job);
    }

    /// Reconciles once, applies the plan and returns the number of writes.
    pub(super) fn step(&mut self) -> usize {
        let is_owned = |p: &&Value| p["metadata"]["ownerReferences"][0]["uid"] == "job";
        let is_selected = |p: &&Value| p["metadata"]["labels"]["batch.kubernetes.io/controller-uid"] == "job";
        let owned: Vec<&Value> = self.pods.iter().filter(is_owned).collect();
        let orphans: Vec<&Value> = self.pods.iter().filter(|p| !is_owned(p) && is_selected(p)).collect();
        let plan = ask(
            &json!({"key": {"namespace": "default", "name": "pi"}, "object": self.job, "memo": self.memo,
                "failure": self.failure.take(), "inputs": {"pods": owned, "orphans": orphans}}),
            self.now,
        );
        self.again = plan["afterMilliseconds"].as_i64();
        self.memo = plan["memo"].clone();
        let writes = plan["writes"].as_array().cloned().unwrap_or_default();
        for write in writes.iter().take(self.breaks_after) {
            self.apply(write);
        }
        writes.len()
    }

    fn apply(&mut self, write: &Value) {
        let times = write["count"].as_u64().unwrap_or(1);
        match write["op"].as_str().unwrap() {
            "create" => (0..times).for_each(|_| self.create(&write["body"])),
            "delete" => self.delete(write["uid"].as_str().unwrap()),
            "patch" if write["resource"] == "jobs" => merge(&mut self.job, &write["body"]),
            "patch" => {
                let Some(pod) = self.pods.iter_mut().find(|p| p["metadata"]["uid"] == write["uid"]) else {
                    return;
                };
                if write["jsonPatch"] == true {
                    let finalizers = pod["metadata"]["finalizers"].as_array_mut().unwrap();
                    finalizers.retain(|f| *f != "batch.kubernetes.io/job-tracking");
                } else {
                    merge(pod, &write["body"]);
                }
                if !self.is_graceful {
                    self.stop();
                }
            }
            _ => {}
        }
        if let Some(event) = write["event"]["reason"].as_str() {
            self.events.extend((0..times).map(|_| event.to_owned()));
        }
    }

    fn create(&mut self, body: &Value) {
        self.made += 1;
        let mut pod = body.clone();
        pod["metadata"]["name"] =
            json!(format!("{}{}", body["metadata"]["generateName"].as_str().unwrap(), self.made));
        pod["metadata"]["namespace"] = json!("default");
        pod["metadata"]["uid"] = json!(format!("pod-{}", self.made));
        pod["metadata"]["creationTimestamp"] = json!(now_text(self.now));
        pod["status"] = json!({"phase": "Pending"});
        self.pods.push(pod);
    }
}

/// RFC 7386.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    let target = target.as_object_mut().unwrap();
    for (key, value) in patch {
        if value.is_null() {
            target.remove(key);
        } else {
            merge(target.entry(key).or_insert(Value::Null), value);
        }
    }
}
