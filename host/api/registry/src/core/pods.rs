//! Pods.
//!
//! Source: `pkg/registry/core/pod/strategy.go`, and `printPod` of `pkg/printers/internalversion`.

mod annotations;
pub(super) mod app_armor;
mod ephemeral;
mod label_keys;
mod parts;
mod reports;
mod resize;
mod updates;

pub(crate) use ephemeral::EphemeralContainers;
pub(crate) use resize::Resize;

use crate::core::pod_spec::resources::qos_class;
use crate::core::pod_spec::validation::{SpecOwner, pod_spec};
use crate::core::pod_spec::warnings::{name_warning, warnings};
use crate::core::pod_spec::{default_pod_only, default_pod_spec, legacy_defaults};
use crate::json::{items, number, or_none, sync_with_list, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, Grace, NAME_COLUMN, SelectableField, Strategy};
use crate::{age_cell, at, copy_field, name_cell, since};
use orlop_apimachinery::field::{Path, forbidden};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of pods.
#[derive(Debug)]
pub(crate) struct Pods;

const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Ready", "The aggregate readiness state of this pod for accepting traffic."),
    Column::new("Status", "The aggregate status of the containers in this pod."),
    Column::new(
        "Restarts",
        "The number of times the containers in this pod have been restarted and when the last container in this pod has restarted.",
    ),
    AGE_COLUMN,
    Column::new("IP", "IP address allocated to the pod. Empty if not yet allocated.").wide(),
    Column::new("Node", "NodeName indicates in which node this pod is scheduled.").wide(),
    Column::new("Nominated Node", "The node that the pod may be moved to by preemption.").wide(),
    Column::new("Readiness Gates", "If specified, all readiness gates will be evaluated for pod readiness.")
        .wide(),
];

const FIELDS: &[SelectableField] = &[
    SelectableField::new("spec.nodeName", &[&["spec", "nodeName"]]),
    SelectableField::new("spec.restartPolicy", &[&["spec", "restartPolicy"]]),
    SelectableField::new("spec.schedulerName", &[&["spec", "schedulerName"]]),
    SelectableField::new("spec.serviceAccountName", &[&["spec", "serviceAccountName"]]),
    SelectableField::new("spec.hostNetwork", &[&["spec", "hostNetwork"]]).or("false"),
    SelectableField::new("status.phase", &[&["status", "phase"]]),
    SelectableField::new("status.podIP", &[&["status", "podIP"]]),
    SelectableField::new("status.nominatedNodeName", &[&["status", "nominatedNodeName"]]),
];

impl Strategy for Pods {
    /// It shows which pod was evicted for filling the disk.
    fn has_vital_status(&self) -> bool {
        true
    }

    fn return_deleted_object(&self) -> bool {
        true
    }

    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            default_pod_spec(spec);
            default_pod_only(spec);
        }
        if let Some(status) = object.get_mut("status") {
            sync_with_list(status, "podIP", "podIPs", Some("ip"));
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        let class = qos_class(object.get("spec").unwrap_or(&Value::Null));
        let gated = !items(object, &["spec", "schedulingGates"]).is_empty();
        let mut status = json!({ "phase": "Pending", "qosClass": class });
        if gated {
            status["conditions"] = json!([{
                "type": "PodScheduled",
                "status": "False",
                "reason": "SchedulingGated",
                "message": "Scheduling is blocked due to non-empty scheduling gates",
            }]);
        }
        object["status"] = status;
        label_keys::merge_into_spec(object);
        app_armor::merge_into_spec(object);
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
        legacy_defaults::keep_in_pod(new, old);
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        crate::keep_only_status(new, old);
        // The node may not change these fields.
        if let Some(metadata) = new.get_mut("metadata") {
            let before = old.get("metadata").unwrap_or(&Value::Null);
            copy_field(metadata, before, "ownerReferences");
        }
        // The class is always derived from the spec, regardless of the submitted or stored status.
        let class = qos_class(new.get("spec").unwrap_or(&Value::Null));
        if let Some(status) = new.get_mut("status").and_then(Value::as_object_mut) {
            status.insert("qosClass".into(), class.into());
            // The feature `DRANodeAllocatableResources` is off.
            status.remove("nodeAllocatableResourceClaimStatuses");
        }
    }

    fn validate_status_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = reports::errors(cx.user, new, old);
        errors.extend(annotations::update_errors(new, old));
        errors
    }

    fn is_template_cacheable(&self) -> bool {
        true
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let mut errors = pod_spec(spec, SpecOwner::Pod, &path);
        if !items(spec, &["ephemeralContainers"]).is_empty() {
            errors.push(forbidden(&path.child("ephemeralContainers"), "cannot be set on create"));
        }
        errors.extend(app_armor::errors(object));
        errors.extend(annotations::errors(object));
        errors
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        if old.is_some() {
            return Vec::new();
        }
        name_warning(new, "the Pod's hostname").into_iter().chain(warnings(new, &Path::root())).collect()
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = annotations::update_errors(new, old);
        // An unchanged spec is not validated again, so that labels and finalizers can be changed even if the rules
        // have become stricter.
        if new.get("spec") == old.get("spec") {
            return errors;
        }
        let spec = |pod: &'_ Value| pod.get("spec").cloned().unwrap_or_default();
        let (new, old) = (spec(new), spec(old));
        errors.extend(pod_spec(&new, SpecOwner::Pod, &Path::new("spec")));
        errors.extend(updates::errors(&new, &old));
        errors
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        FIELDS
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, pod: &Value) -> Vec<Value> {
        let summary = Summary::of(cx, pod);
        let gates = items(pod, &["spec", "readinessGates"]);
        let gates_met =
            gates.iter().filter(|gate| condition(pod, text(gate, &["conditionType"])) == "True").count();
        vec![
            name_cell(pod),
            format!("{}/{}", summary.ready, summary.total).into(),
            summary.reason.into(),
            summary.restarts.into(),
            age_cell(cx, pod),
            or_none(text(pod, &["status", "podIP"]).to_owned()).into(),
            or_none(text(pod, &["spec", "nodeName"]).to_owned()).into(),
            or_none(text(pod, &["status", "nominatedNodeName"]).to_owned()).into(),
            if gates.is_empty() { "<none>".into() } else { format!("{gates_met}/{}", gates.len()).into() },
        ]
    }

    fn grace(&self, object: &Value, requested: Option<i64>) -> Grace {
        let seconds = requested
            .or_else(|| at(object, &["spec", "terminationGracePeriodSeconds"]).and_then(Value::as_i64))
            .unwrap_or(30);
        let finished = matches!(text(object, &["status", "phase"]), "Failed" | "Succeeded");
        // An unscheduled or finished pod has nothing to stop.
        if text(object, &["spec", "nodeName"]).is_empty() || finished || seconds == 0 {
            return Grace::Immediate;
        }
        // A negative value is read as one second, as upstream does.
        Grace::Seconds(seconds.max(1))
    }
}

fn condition<'a>(pod: &'a Value, kind: &str) -> &'a str {
    items(pod, &["status", "conditions"])
        .iter()
        .find(|c| text(c, &["type"]) == kind)
        .map_or("", |c| text(c, &["status"]))
}

/// The values that `kubectl get pods` shows for a pod.
struct Summary {
    ready: usize,
    total: usize,
    reason: String,
    restarts: String,
}

impl Summary {
    fn of(cx: &Context<'_>, pod: &Value) -> Self {
        let mut reason = text(pod, &["status", "reason"]).to_owned();
        if reason.is_empty() {
            reason = text(pod, &["status", "phase"]).to_owned();
        }
        for condition in items(pod, &["status", "conditions"]) {
            if text(condition, &["type"]) == "PodScheduled"
                && text(condition, &["reason"]) == "SchedulingGated"
            {
                reason = "SchedulingGated".into();
            }
        }
        let sidecars: Vec<&str> = items(pod, &["spec", "initContainers"])
            .iter()
            .filter(|c| text(c, &["restartPolicy"]) == "Always")
            .map(|c| text(c, &["name"]))
            .collect();
        let is_sidecar = |status: &Value| sidecars.contains(&text(status, &["name"]));

        let total = items(pod, &["spec", "containers"]).len() + sidecars.len();
        let mut ready = 0;
        let mut restarts = Restarts::default();
        let mut sidecar_restarts = Restarts::default();
        let mut initializing = false;
        let init_total = items(pod, &["spec", "initContainers"]).len();
        for (i, status) in items(pod, &["status", "initContainerStatuses"]).iter().enumerate() {
            restarts.count(status);
            let started = status.get("started").and_then(Value::as_bool) == Some(true);
            if is_sidecar(status) {
                sidecar_restarts.count(status);
                if status.get("ready").and_then(Value::as_bool) == Some(true) {
                    ready += 1;
                }
            }
            let ended = at(status, &["state", "terminated"]).filter(|t| !t.is_null());
            if ended.is_some_and(|t| number(t, &["exitCode"]) == 0) || (is_sidecar(status) && started) {
                continue;
            }
            reason = match ended {
                Some(t) if !text(t, &["reason"]).is_empty() => format!("Init:{}", text(t, &["reason"])),
                Some(t) if number(t, &["signal"]) != 0 => format!("Init:Signal:{}", number(t, &["signal"])),
                Some(t) => format!("Init:ExitCode:{}", number(t, &["exitCode"])),
                None => match text(status, &["state", "waiting", "reason"]) {
                    "" | "PodInitializing" => format!("Init:{i}/{init_total}"),
                    waiting => format!("Init:{waiting}"),
                },
            };
            initializing = true;
            break;
        }
        if !initializing || condition(pod, "Initialized") == "True" {
            restarts = sidecar_restarts;
            let (mut running, mut error) = (false, None);
            for status in items(pod, &["status", "containerStatuses"]).iter().rev() {
                restarts.count(status);
                let waiting = text(status, &["state", "waiting", "reason"]);
                let ended = at(status, &["state", "terminated"]).filter(|t| !t.is_null());
                if !waiting.is_empty() {
                    reason = waiting.to_owned();
                } else if let Some(t) = ended {
                    reason = match (text(t, &["reason"]), number(t, &["signal"])) {
                        ("", 0) => format!("ExitCode:{}", number(t, &["exitCode"])),
                        ("", signal) => format!("Signal:{signal}"),
                        (said, _) => said.to_owned(),
                    };
                    if number(t, &["exitCode"]) != 0 {
                        error = Some(reason.clone());
                    }
                } else if status.get("ready").and_then(Value::as_bool) == Some(true)
                    && at(status, &["state", "running"]).is_some_and(|r| !r.is_null())
                {
                    running = true;
                    ready += 1;
                }
            }
            if reason == "Completed" {
                reason = match error {
                    _ if running && condition(pod, "Ready") == "True" => "Running".into(),
                    Some(error) => error,
                    None if running => "NotReady".into(),
                    None => reason,
                };
            }
        }
        if at(pod, &["metadata", "deletionTimestamp"]).is_some_and(|t| !t.is_null()) {
            if text(pod, &["status", "reason"]) == "NodeLost" {
                reason = "Unknown".into();
            } else if !matches!(text(pod, &["status", "phase"]), "Failed" | "Succeeded") {
                reason = "Terminating".into();
            }
        }
        Self { ready, total, reason, restarts: restarts.shown(cx) }
    }
}

#[derive(Default)]
struct Restarts {
    count: i64,
    last: Option<jiff::Timestamp>,
}

impl Restarts {
    fn count(&mut self, status: &Value) {
        self.count += number(status, &["restartCount"]);
        let finished = text(status, &["lastState", "terminated", "finishedAt"]).parse().ok();
        self.last = self.last.max(finished);
    }

    fn shown(&self, cx: &Context<'_>) -> String {
        match self.last {
            Some(last) if self.count > 0 => {
                format!("{} ({} ago)", self.count, since(cx, Some(&Value::String(last.to_string()))))
            }
            _ => self.count.to_string(),
        }
    }
}

#[cfg(test)]
mod tests;
