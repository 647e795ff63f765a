//! The life of pods, step by step in virtual time.

use super::readiness;
use super::status::{Inputs, next};
use super::view::PodView;
use crate::addresses::{NODES, PODS};
use crate::time::{self, Time};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::text;
use orlop_types::core::v1::PodCondition;
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::sync::Arc;

#[derive(Default)]
struct Case {
    pod: Value,
    /// What every ConfigMap and Secret resolves to.
    source: Option<Arc<Object>>,
    ignores_missing_secrets: bool,
    events: Vec<String>,
    due: Option<Time>,
}

impl Case {
    fn new(restart_policy: &str, annotations: &[(&str, &str)]) -> Self {
        let pod = json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u", "ownerReferences": [{"kind": "Job"}]},
            "spec": {"restartPolicy": restart_policy, "containers": [{"name": "app", "image": "app:1"}]},
            "status": {"phase": "Pending"},
        });
        let mut case = Self { pod, ..Self::default() };
        for (name, value) in annotations {
            case.annotate(name, value);
        }
        case
    }

    fn annotate(&mut self, name: &str, value: &str) {
        self.pod["metadata"]["annotations"][format!("simulation.orlop.dev/{name}")] = value.into();
    }

    fn set_source(&mut self, data: &Value) {
        let source = json!({"metadata": {"name": "s", "namespace": "n"}, "data": data});
        self.source = Some(Arc::new(Object::from_value(&source).unwrap()));
    }

    fn view(&self) -> PodView {
        PodView::from_manifest(&self.pod).unwrap()
    }

    fn set_condition(&mut self, kind: &str, value: &str, now: Time) {
        let mut status = self.view().status;
        let condition = PodCondition { type_: kind.into(), status: value.into(), ..PodCondition::default() };
        readiness::set(&mut status.conditions, condition, now);
        status.write_to(&mut self.pod);
    }

    /// Returns whether the status changed.
    fn step(&mut self, now: Time) -> bool {
        let pod = self.view();
        let lookup = |_, _: &str| self.source.clone();
        let step = next(&Inputs {
            pod: &pod,
            host_ip: NODES.at(1),
            pod_ip: PODS.at(1),
            lookup: &lookup,
            ignores_missing_secrets: self.ignores_missing_secrets,
            now,
        });

        self.due = step.due;
        self.events.extend(step.events.into_iter().map(|event| event.reason));
        step.status.write_to(&mut self.pod);
        step.status != pod.status
    }

    /// Settles, and compares the phase, the container's state, its restarts and the Ready condition.
    #[track_caller]
    fn check(&mut self, now: Time, expected: &str) {
        assert!(
            (0..5).any(|_| !self.step(now) || self.view().status.phase.is_finished()),
            "it does not settle"
        );

        let status = &self.pod["status"];
        let container = &status["containerStatuses"][0];
        let (state, details) = container["state"].as_object().unwrap().iter().next().unwrap();
        let state = details["reason"].as_str().unwrap_or(state);
        let conditions = self.view().status.conditions;
        let ready = conditions.condition("Ready").unwrap().status;
        assert_eq!(
            format!("{} {state} {} {ready}", text(&status["phase"]), container["restartCount"]),
            expected
        );
    }
}

#[test]
fn a_server_starts_after_its_delay_and_then_costs_nothing() {
    let mut case = Case::new("Always", &[("start-delay", "4500ms")]);
    case.check(0, "Pending ContainerCreating 0 False");
    assert_eq!(case.due, Some(5));

    case.check(5, "Running running 0 True");
    assert!(!case.step(1000));
    assert_eq!(case.due, None);
    assert_eq!(case.events, ["Started"]);
}

#[test]
fn a_job_runs_and_then_stops_its_sidecar() {
    let mut case = Case::new("Never", &[]);
    case.pod["spec"]["initContainers"] =
        json!([{"name": "init", "image": "i"}, {"name": "proxy", "image": "i", "restartPolicy": "Always"}]);

    case.step(0);
    assert_eq!(case.pod["status"]["phase"], "Running");
    assert_eq!(case.pod["status"]["initContainerStatuses"][1]["started"], true);

    case.check(0, "Succeeded Completed 0 False");
    assert_eq!(case.pod["status"]["initContainerStatuses"][1]["started"], false);
}

#[test]
fn a_bare_pod_keeps_running_unless_something_waits_for_its_end() {
    for (metadata, expected) in [
        (json!({}), "Running running 0 True"),
        (json!({"annotations": {"helm.sh/hook": "test"}}), "Succeeded Completed 0 False"),
        (json!({"annotations": {"simulation.orlop.dev/run-time": "0s"}}), "Succeeded Completed 0 False"),
        (json!({"labels": {"orlop.dev/queue": "lab"}}), "Succeeded Completed 0 False"),
    ] {
        let mut case = Case::new("Never", &[]);
        case.pod["metadata"] = metadata;
        case.check(0, expected);
    }
}

#[test]
fn a_container_for_one_attached_client_exits_unless_it_would_be_restarted() {
    for (policy, expected) in [("Never", "Succeeded Completed 0 False"), ("Always", "Running running 0 True")]
    {
        let mut case = Case::new(policy, &[]);
        case.pod["metadata"] = json!({});
        case.pod["spec"]["containers"][0]["stdinOnce"] = true.into();
        case.check(0, expected);
    }
}

#[test]
fn only_missing_secrets_can_be_ignored() {
    for (reference, expected) in [
        ("secretRef", "Running running 0 True"),
        ("configMapRef", "Pending CreateContainerConfigError 0 False"),
    ] {
        let mut case = Case { ignores_missing_secrets: true, ..Case::new("Always", &[]) };
        case.pod["spec"]["containers"][0]["envFrom"] = json!([{reference: {"name": "s"}}]);
        case.check(0, expected);
    }
}

#[test]
fn the_restart_policy_decides_what_follows_an_exit() {
    Case::new("Never", &[("exit-code", "3")]).check(0, "Failed Error 0 False");
    Case::new("OnFailure", &[]).check(0, "Succeeded Completed 0 False");
    Case::new("Always", &[("exit-code", "0")]).check(0, "Running CrashLoopBackOff 1 False");

    let mut case = Case::new("Never", &[("exit-code", "3")]);
    case.pod["spec"]["containers"][0]["restartPolicyRules"] =
        json!([{"action": "Restart", "exitCodes": {"operator": "In", "values": [3]}}]);
    case.check(0, "Running CrashLoopBackOff 1 False");
}

#[test]
fn the_backoff_doubles_up_to_five_minutes() {
    let mut case = Case::new("OnFailure", &[("exit-code", "1")]);
    let mut now = 0;
    for (restarts, delay) in (1..).zip([10, 20, 40, 80, 160, 300, 300]) {
        case.check(now, &format!("Running CrashLoopBackOff {restarts} False"));
        now += delay;
        assert_eq!(case.due, Some(now));
    }

    case.annotate("exit-code", "0");
    case.check(now, "Succeeded Completed 8 False");
}

#[test]
fn the_earlier_of_exit_and_deadline_decides() {
    for (deadline, expected) in [(30, "Failed Error 0 False"), (90, "Succeeded Completed 0 False")] {
        let mut case = Case::new("Never", &[("run-time", "1m")]);
        case.pod["spec"]["activeDeadlineSeconds"] = deadline.into();
        case.check(0, "Running running 0 True");
        assert_eq!(case.due, Some(deadline.min(60)));

        case.check(1000, expected);
        assert_eq!(case.pod["status"]["reason"] == "DeadlineExceeded", deadline == 30);
    }
}

#[test]
fn a_deleted_pod_reaches_a_terminal_phase() {
    for (policy, annotation, expected) in [
        ("Always", ("ready", "true"), "Succeeded Completed 0 False"),
        ("Never", ("run-time", "1h"), "Failed Error 0 False"),
        ("Never", ("invalid", ""), "Failed ContainerStatusUnknown 0 False"),
    ] {
        let mut case = Case::new(policy, &[annotation]);
        case.step(0);
        case.pod["metadata"]["deletionTimestamp"] = json!(time::to_field(31));
        case.check(1, expected);
    }
}

#[test]
fn readiness_follows_gates_and_the_annotation() {
    let mut case = Case::new("Always", &[]);
    case.pod["spec"]["readinessGates"] = json!([{"conditionType": "gate"}]);
    case.check(0, "Running running 0 False");

    case.set_condition("gate", "True", 1);
    case.check(1, "Running running 0 True");

    // The node lifecycle controller does this while the node is unreachable.
    case.set_condition("Ready", "False", 2);
    case.check(2, "Running running 0 True");

    case.annotate("ready", "false");
    case.check(3, "Running running 0 False");
}

#[test]
fn changes_of_the_spec_restart_a_container_only_if_needed() {
    let mut case = Case::new("Always", &[]);
    case.pod["spec"]["containers"][0]["resizePolicy"] =
        json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    case.step(0);

    case.pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "2".into();
    case.pod["spec"]["ephemeralContainers"] = json!([{"name": "debug", "image": "i"}]);
    case.check(1, "Running running 0 True");
    assert_eq!(case.pod["status"]["containerStatuses"][0]["allocatedResources"]["cpu"], "2");
    assert!(case.pod["status"]["ephemeralContainerStatuses"][0]["state"]["running"].is_object());

    case.pod["spec"]["containers"][0]["resources"]["requests"]["memory"] = "1Gi".into();
    case.check(2, "Running running 1 True");
    case.pod["spec"]["containers"][0]["image"] = "app:2".into();
    case.check(3, "Running running 2 True");
}

#[test]
fn a_pod_waits_for_required_objects_and_keys() {
    let mut case = Case::new("Always", &[]);
    let spec = &mut case.pod["spec"];
    spec["volumes"] = json!([{"name": "v", "secret": {"secretName": "s"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v"}]);
    spec["containers"][0]["env"] = json!([
        {"valueFrom": {"configMapKeyRef": {"name": "s", "key": "required"}}},
        {"valueFrom": {"secretKeyRef": {"name": "s", "key": "other", "optional": true}}},
    ]);
    case.check(0, "Pending ContainerCreating 0 False");

    case.set_source(&json!({}));
    case.check(1, "Pending CreateContainerConfigError 0 False");
    case.set_source(&json!({"required": ""}));
    case.check(2, "Running running 0 True");

    case.source = None;
    case.check(3, "Running running 0 True");
    assert_eq!(case.events, ["FailedMount", "Failed", "Started"]);
}

#[test]
fn an_invalid_annotation_is_reported_and_never_means_success() {
    for (name, value) in [("runtime", "1s"), ("run-time", "-1s"), ("exit-code", "256"), ("ready", "no")] {
        let mut case = Case::new("Never", &[(name, value)]);
        case.check(0, "Pending CreateContainerConfigError 0 False");
        assert!(text(&case.pod["status"]["message"]).contains(name));
    }

    let mut case = Case::new("Never", &[("run-time", "1h")]);
    case.step(0);
    case.annotate("run-time", "soon");
    case.check(1, "Running running 0 True");
    assert_eq!(case.events, ["Started", "InvalidAnnotation"]);
}

#[test]
fn container_statuses_are_sorted_by_name() {
    let mut case = Case::new("Always", &[]);
    case.pod["spec"]["containers"] = json!([{"name": "web", "image": "i"}, {"name": "agent", "image": "i"}]);

    case.check(0, "Running running 0 True");
    assert_eq!(case.pod["status"]["containerStatuses"][0]["name"], "agent");
}

#[test]
fn a_write_keeps_the_fields_that_others_own() {
    let mut case = Case::new("Always", &[]);
    case.pod["status"] = json!({"phase": "Pending", "qosClass": "BestEffort", "reason": "Old"});

    case.check(0, "Running running 0 True");
    assert_eq!(case.pod["status"]["qosClass"], "BestEffort");
    assert_eq!(case.pod["status"].get("reason"), None);
}
