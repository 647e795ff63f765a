//! Simulates CronJobs and their Jobs over a day.

use super::*;
use orlop_sdk::controller::{parse_time, serve};
use serde_json::{Value, json};

/// A CronJob, its Jobs and the result of the last plan.
struct Cluster {
    cron: Value,
    jobs: Vec<Value>,
    events: Vec<String>,
    memo: Value,
    again: Option<i64>,
    failure: Value,
}

impl Cluster {
    fn new(spec: Value) -> Self {
        let mut cron = json!({
            "metadata": {"name": "tick", "namespace": "default", "uid": "cron", "resourceVersion": "1",
                "creationTimestamp": "2026-01-01T00:00:30Z"},
            "spec": {"schedule": "* * * * *", "concurrencyPolicy": "Allow", "suspend": false,
                "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1,
                "jobTemplate": {"metadata": {"labels": {"a": "b"}}, "spec": {"template": {}}}},
            "status": {}});
        for (key, value) in spec.as_object().unwrap() {
            cron["spec"][key] = value.clone();
        }
        Self {
            cron,
            jobs: Vec::new(),
            events: Vec::new(),
            memo: Value::Null,
            again: None,
            failure: Value::Null,
        }
    }

    /// Reconciles until there are no more writes, and returns the reasons of the new events.
    fn evaluate(&mut self, now: &str) -> Vec<String> {
        self.events.clear();
        for _ in 0..10 {
            let mut item = json!({"key": {"namespace": "default", "name": "tick"}, "object": self.cron,
                "inputs": {"jobs": self.jobs}, "memo": self.memo});
            if !self.failure.is_null() {
                item["failure"] = self.failure.take();
            }
            let request = json!({"now": parse_time(now).unwrap(), "items": [item]});
            let answer = serve(&CronJob, request.to_string().as_bytes()).unwrap();
            let plan = serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone();
            assert_eq!(plan.get("error"), None);
            self.memo = plan["memo"].clone();
            self.again = plan["afterMilliseconds"].as_i64();
            let writes = plan["writes"].as_array().cloned().unwrap_or_default();
            writes.iter().for_each(|write| self.apply(write));
            if writes.iter().all(|write| write["op"] == "event") {
                break;
            }
        }
        std::mem::take(&mut self.events)
    }

    fn apply(&mut self, write: &Value) {
        match write["op"].as_str().unwrap() {
            "create" => {
                let mut job = write["body"].clone();
                job["metadata"]["uid"] = json!(format!("uid-{}", job["metadata"]["name"].as_str().unwrap()));
                job["metadata"]["namespace"] = json!("default");
                self.jobs.push(job);
            }
            "delete" => self.jobs.retain(|job| job["metadata"]["uid"] != write["uid"]),
            "patch" => {
                for (key, value) in write["body"]["status"].as_object().unwrap() {
                    self.cron["status"][key] = value.clone();
                }
                if self.cron["status"]["active"].is_null() {
                    self.cron["status"]["active"] = json!([]);
                }
            }
            _ => {}
        }
        self.events.extend(write["event"]["reason"].as_str().map(str::to_owned));
    }

    fn end(&mut self, job: usize, condition: &str, at: &str) {
        let mut status = json!({"startTime": at, "conditions": [{"type": condition, "status": "True"}]});
        if condition == "Complete" {
            status["completionTime"] = json!(at);
        }
        self.jobs[job]["status"] = status;
    }

    fn names(&self) -> Vec<&str> {
        self.jobs.iter().map(|job| job["metadata"]["name"].as_str().unwrap()).collect()
    }

    fn active(&self) -> Vec<&str> {
        let active = self.cron["status"]["active"].as_array().map(Vec::as_slice).unwrap_or_default();
        active.iter().map(|job| job["name"].as_str().unwrap()).collect()
    }
}

#[test]
fn a_job_is_created_every_minute() {
    let mut c = Cluster::new(json!({}));
    assert_eq!((c.evaluate("2026-01-01T00:00:40Z"), c.again), (vec![], Some(20_100)));
    assert_eq!(c.evaluate("2026-01-01T00:01:00.1Z"), ["SuccessfulCreate"]);
    assert_eq!((c.names(), c.active()), (vec!["tick-29453761"], vec!["tick-29453761"]));
    assert_eq!(
        (&c.cron["status"]["lastScheduleTime"], c.again),
        (&json!("2026-01-01T00:01:00Z"), Some(60_000))
    );
    let job = &c.jobs[0];
    assert_eq!(job["metadata"]["labels"], json!({"a": "b"}));
    assert_eq!(
        job["metadata"]["annotations"],
        json!({"batch.kubernetes.io/cronjob-scheduled-timestamp": "2026-01-01T00:01:00Z"})
    );
    assert_eq!(job["metadata"]["ownerReferences"][0]["kind"], "CronJob");
    assert_eq!(c.cron["status"]["active"][0]["uid"], "uid-tick-29453761");
    assert_eq!(c.evaluate("2026-01-01T00:01:30Z"), [""; 0]);
    c.end(0, "Complete", "2026-01-01T00:01:31Z");
    assert_eq!(c.evaluate("2026-01-01T00:01:31Z"), ["SawCompletedJob"]);
    assert_eq!(
        (c.active().len(), &c.cron["status"]["lastSuccessfulTime"]),
        (0, &json!("2026-01-01T00:01:31Z"))
    );
    c.evaluate("2026-01-01T00:05:00Z");
    assert_eq!(c.names(), ["tick-29453761", "tick-29453765"], "of missed times the last one counts");
}

#[test]
fn concurrency_policies_apply() {
    for (policy, names, reason) in [
        ("Allow", vec!["tick-29453761", "tick-29453762"], "SuccessfulCreate"),
        ("Forbid", vec!["tick-29453761"], "JobAlreadyActive"),
        ("Replace", vec!["tick-29453762"], "SuccessfulDelete"),
    ] {
        let mut c = Cluster::new(json!({"concurrencyPolicy": policy}));
        c.evaluate("2026-01-01T00:01:00Z");
        assert_eq!(c.evaluate("2026-01-01T00:02:00Z")[0], reason);
        assert_eq!(c.names(), names);
        assert_eq!(c.active(), names);
    }
}

#[test]
fn history_limits_apply() {
    let mut c = Cluster::new(json!({"successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0}));
    for (minute, condition) in [(1, "Complete"), (2, "Failed"), (3, "Complete")] {
        let now = format!("2026-01-01T00:0{minute}:00Z");
        c.evaluate(&now);
        let last = c.jobs.len() - 1;
        c.end(last, condition, &now);
    }
    c.evaluate("2026-01-01T00:03:30Z");
    assert_eq!(c.names(), ["tick-29453763"]);
}

#[test]
fn the_schedule_uses_the_time_zone() {
    let mut c = Cluster::new(json!({"schedule": "0 12 * * *", "timeZone": "Asia/Tokyo"}));
    c.evaluate("2026-01-01T03:00:00Z");
    let at = &c.jobs[0]["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"];
    assert_eq!(at, "2026-01-01T12:00:00+09:00");
    let mut c = Cluster::new(json!({"timeZone": "Nowhere", "suspend": true}));
    assert_eq!((c.evaluate("2026-01-01T03:00:00Z"), c.again), (vec!["UnknownTimeZone".to_owned()], None));
}

#[test]
fn runs_past_the_starting_deadline_are_skipped() {
    let mut c = Cluster::new(json!({"schedule": "0 * * * *", "startingDeadlineSeconds": 60}));
    assert_eq!((c.evaluate("2026-01-01T05:01:01Z"), c.names().len()), (vec![], 0));
    c.evaluate("2026-01-01T06:00:59Z");
    assert_eq!(c.names().len(), 1);
    let mut c = Cluster::new(json!({}));
    assert_eq!(c.evaluate("2026-01-01T05:00:00Z")[0], "TooManyMissedTimes");
    assert_eq!(c.names().len(), 1, "but the last one is made up for");
    let mut c = Cluster::new(json!({"suspend": true}));
    assert_eq!((c.evaluate("2026-01-01T05:00:00Z"), c.again), (vec![], None));
}

#[test]
fn a_new_schedule_does_not_apply_retroactively() {
    let mut c = Cluster::new(json!({"schedule": "0 0 * * *"}));
    c.evaluate("2026-01-01T15:00:00Z");
    c.cron["spec"]["schedule"] = json!("0 12 * * *");
    assert_eq!((c.evaluate("2026-01-01T15:00:10Z"), c.names().len()), (vec![], 0));
    assert_eq!(c.again, Some((21 * 3600 - 10) * 1000 + 100));
    assert_eq!(c.evaluate("2026-01-02T12:00:00Z"), ["SuccessfulCreate"]);
}

#[test]
fn unrelated_jobs_are_ignored() {
    let mut c = Cluster::new(json!({}));
    c.jobs.push(json!({"metadata": {"name": "by-hand", "namespace": "default", "uid": "h"}}));
    assert_eq!(c.evaluate("2026-01-01T00:00:40Z"), ["UnexpectedJob"]);
    assert_eq!(c.active().len(), 0);
    // A name that is taken is not retried before the next minute.
    c.jobs.clear();
    c.failure = json!({"op": "create", "resource": "jobs", "reason": "AlreadyExists", "message": "there"});
    assert_eq!((c.evaluate("2026-01-01T00:01:00Z"), c.names().len(), c.again), (vec![], 0, Some(60_100)));
}

#[test]
fn intervals_count_from_the_last_time() {
    let mut c = Cluster::new(json!({"schedule": "@every 90s"}));
    c.evaluate("2026-01-01T00:02:00Z");
    assert_eq!(
        (c.names(), &c.cron["status"]["lastScheduleTime"]),
        (vec!["tick-29453762"], &json!("2026-01-01T00:02:00Z"))
    );
    c.evaluate("2026-01-01T00:03:31Z");
    assert_eq!(c.cron["status"]["lastScheduleTime"], "2026-01-01T00:03:30Z");
    let mut c = Cluster::new(json!({"schedule": "@every 2s"}));
    c.evaluate("2026-01-01T00:00:32Z");
    c.evaluate("2026-01-01T00:00:34Z");
    assert_eq!((c.names(), c.again), (vec!["tick-29453760"], Some(2100)), "one for each minute");
}

#[test]
fn a_deleted_job_is_no_longer_active() {
    let mut c = Cluster::new(json!({"concurrencyPolicy": "Forbid"}));
    c.evaluate("2026-01-01T00:01:00Z");
    c.jobs.clear();
    assert_eq!(c.evaluate("2026-01-01T00:01:10Z"), ["MissingJob"]);
    assert_eq!((c.active().len(), c.names().len()), (0, 0));
}

#[test]
fn an_invalid_schedule_creates_no_jobs() {
    let mut c = Cluster::new(json!({"schedule": "soon"}));
    assert_eq!((c.evaluate("2026-01-01T00:01:00Z"), c.again), (vec!["UnparseableSchedule".to_owned()], None));
    let mut c = Cluster::new(json!({"schedule": "0 0 31 2 *"}));
    assert_eq!((c.evaluate("2026-01-01T00:01:00Z"), c.again), (vec!["InvalidSchedule".to_owned()], None));
}
