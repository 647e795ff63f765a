//! The states of one container, which are kept in its status, and the transitions between them.

use crate::annotations::Behavior;
use crate::conditions::{Time, format_time, parse_time, set_field};
use crate::events::{normal, warning};
use orlop_apimachinery::duration::GoDuration;
use orlop_apimachinery::json::{flag, items, number, text};
use orlop_batch::QUEUE_LABEL;
use orlop_client::Occurrence;
use orlop_polling::backoff;
use serde_json::{Value, json};
use std::time::Duration;

const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const EXIT_BY_SIGTERM: u8 = 143;
const HOOK_ANNOTATIONS: [&str; 2] = ["helm.sh/hook", "argocd.argoproj.io/hook"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Init,
    Sidecar,
    Main,
    Ephemeral,
}

pub(super) struct Container<'a> {
    pod: &'a Value,
    pub(super) spec: &'a Value,
    /// The list in the pod's spec that has it.
    pub(super) field: &'static str,
    pub(super) role: Role,
    pub(super) status: Value,
    pub(super) events: Vec<Occurrence>,
}

/// Returns whether a pod is like that of `kubectl run --restart=Never`: no owner, hook or queue waits for its end.
fn is_fixture(pod: &Value) -> bool {
    let metadata = &pod["metadata"];
    let is_hook = HOOK_ANNOTATIONS.iter().any(|key| metadata["annotations"][key].is_string());
    let is_awaited =
        is_hook || metadata["labels"][QUEUE_LABEL].is_string() || metadata["ownerReferences"][0].is_object();

    pod["spec"]["restartPolicy"] == "Never" && !is_awaited
}

impl<'a> Container<'a> {
    pub(super) fn new(pod: &'a Value, field: &'static str, spec: &'a Value, status: Option<&Value>) -> Self {
        let role = match field {
            "initContainers" if orlop_apimachinery::resources::is_sidecar(spec) => Role::Sidecar,
            "initContainers" => Role::Init,
            "containers" => Role::Main,
            _ => Role::Ephemeral,
        };
        let status = status.cloned().unwrap_or_else(|| {
            json!({"name": spec["name"], "image": spec["image"], "imageID": "", "restartCount": 0, "lastState": {}})
        });
        Self { pod, spec, field, role, status, events: Vec::new() }
    }

    pub(super) fn name(&self) -> &'a str {
        text(&self.spec["name"])
    }

    pub(super) fn has_started(&self) -> bool {
        self.status["containerID"].is_string() || self.is_running()
    }

    pub(super) fn is_running(&self) -> bool {
        self.status["state"]["running"].is_object()
    }

    pub(super) fn is_ready(&self) -> bool {
        flag(&self.status["ready"])
    }

    pub(super) fn exit_code(&self) -> Option<i64> {
        self.status["state"]["terminated"]["exitCode"].as_i64()
    }

    /// Whether it has exited and will not be restarted.
    pub(super) fn is_finished(&self) -> bool {
        self.exit_code().is_some_and(|code| !self.restarts_after(code))
    }

    fn restart_policy(&self) -> &str {
        match self.role {
            Role::Init | Role::Ephemeral => "Never",
            _ => self.spec["restartPolicy"].as_str().unwrap_or(text(&self.pod["spec"]["restartPolicy"])),
        }
    }

    fn restarts_after(&self, code: i64) -> bool {
        let matches = |rule: &Value| {
            let codes = &rule["exitCodes"];
            items(&codes["values"]).any(|value| *value == code) == (codes["operator"] == "In")
        };

        match self.restart_policy() {
            _ if self.role == Role::Main && items(&self.spec["restartPolicyRules"]).any(matches) => true,
            "Never" => false,
            "OnFailure" => code != 0,
            _ => true,
        }
    }

    /// Returns after how many seconds a main container exits by itself.
    fn run_time(&self, behavior: Behavior) -> Option<i64> {
        // With `stdinOnce`, it serves one attached client. None can attach, and `kubectl run -i` waits for its exit.
        let is_kept = is_fixture(self.pod) && !flag(&self.spec["stdinOnce"]);
        let is_server = self.restart_policy() == "Always" || is_kept;
        let exits = behavior.exit_code.is_some() || !is_server;
        behavior.run_time.or(exits.then_some(0)).filter(|_| self.role == Role::Main)
    }

    /// Returns when a running container exits by itself.
    pub(super) fn exit_time(&self, behavior: Behavior) -> Option<Time> {
        Some(parse_time(&self.status["state"]["running"]["startedAt"])? + self.run_time(behavior)?)
    }

    /// Whether a new image or a resize requires a restart.
    pub(super) fn is_outdated(&self) -> bool {
        let is_resized = |policy: &Value| {
            let name = text(&policy["resourceName"]);
            let differs = |list| self.spec["resources"][list][name] != self.status["resources"][list][name];
            policy["restartPolicy"] == "RestartContainer" && (differs("requests") || differs("limits"))
        };
        self.spec["image"] != self.status["image"] || items(&self.spec["resizePolicy"]).any(is_resized)
    }

    pub(super) fn start(&mut self, now: Time) {
        let restarts = number(&self.status["restartCount"]) + i64::from(self.has_started());
        let image = text(&self.spec["image"]);
        let uid = text(&self.pod["metadata"]["uid"]);

        self.set_state(json!({"running": {"startedAt": format_time(now)}}));
        self.status["restartCount"] = restarts.into();
        self.status["containerID"] = format!("simulated://{uid}-{}-{restarts}", self.name()).into();
        self.status["image"] = image.into();
        self.status["imageID"] = format!("simulated://{image}").into();

        self.record(normal("Started", format!("Started simulated container {}", self.name())));
        if self.role == Role::Init {
            self.exit(0, now);
        }
    }

    pub(super) fn exit(&mut self, code: u8, at: Time) {
        self.set_state(json!({"terminated": {
            "containerID": self.status["containerID"],
            "exitCode": code,
            "reason": if code == 0 { "Completed" } else { "Error" },
            "startedAt": self.status["state"]["running"]["startedAt"],
            "finishedAt": format_time(at),
        }}));
    }

    /// Stops a running container. A server exits cleanly, and unfinished work fails.
    pub(super) fn kill(&mut self, now: Time) {
        let is_server = self.restart_policy() == "Always";
        self.record(normal("Killing", format!("Stopping container {}", self.name())));
        self.exit(if is_server { 0 } else { EXIT_BY_SIGTERM }, now);
    }

    /// Gives the container of a pod that ends its final state.
    pub(super) fn terminate(&mut self, now: Time) {
        if self.is_running() {
            self.kill(now);
        } else if self.exit_code().is_none() && self.status["lastState"]["terminated"].is_object() {
            self.status["state"] = std::mem::replace(&mut self.status["lastState"], json!({}));
        } else if self.exit_code().is_none() {
            self.set_state(json!({"terminated": {
                "exitCode": 137,
                "reason": "ContainerStatusUnknown",
                "message": "The container could not be located when the pod was terminated",
            }}));
        }
    }

    /// Sets a waiting state, and returns whether it is new.
    pub(super) fn wait(&mut self, reason: &str, message: Option<&str>) -> bool {
        let mut waiting = json!({"reason": reason});
        set_field(&mut waiting, "message", message.into());

        let is_new = self.status["state"]["waiting"] != waiting;
        self.set_state(json!({"waiting": waiting}));
        is_new
    }

    /// Enters `CrashLoopBackOff` if it is too early for a restart, and returns when that ends.
    pub(super) fn back_off(&mut self, now: Time) -> Option<Time> {
        let last_run =
            self.status["state"].get("terminated").unwrap_or(&self.status["lastState"]["terminated"]);
        let finished = parse_time(&last_run["finishedAt"])?;
        let ran_long =
            finished - parse_time(&last_run["startedAt"])? > 2 * MAX_BACKOFF.as_secs().cast_signed();

        let restarts = number(&self.status["restartCount"]);
        let delay = backoff::delay(INITIAL_BACKOFF, MAX_BACKOFF, u32::try_from(restarts - 1).unwrap_or(0));
        let seconds = delay.as_secs().cast_signed();
        if restarts == 0 || ran_long || self.is_outdated() || finished + seconds <= now {
            return None;
        }

        let [pod, namespace, uid] = ["name", "namespace", "uid"].map(|key| text(&self.pod["metadata"][key]));
        let pod = format!("{pod}_{namespace}({uid})");
        let name = self.name();
        let delay = GoDuration::from(delay);
        let message = format!("back-off {delay} restarting failed container={name} pod={pod}");
        if self.wait("CrashLoopBackOff", Some(&message)) {
            self.record(warning(
                "BackOff",
                format!("Back-off restarting failed container {name} in pod {pod}"),
            ));
        }
        Some(finished + seconds)
    }

    /// Sets the fields that follow from the state. Without a valid behavior, readiness does not change.
    pub(super) fn report(&mut self, behavior: Option<Behavior>) {
        // A container that crashes at once must not make its Deployment available for a moment.
        let passes_probe =
            behavior.map_or(self.is_ready(), |it| !it.is_unready && self.run_time(it) != Some(0));
        let is_ready = match self.role {
            Role::Init => self.exit_code() == Some(0),
            Role::Sidecar => self.is_running(),
            Role::Main => self.is_running() && passes_probe,
            Role::Ephemeral => false,
        };
        self.status["ready"] = is_ready.into();
        if self.role == Role::Ephemeral {
            return;
        }

        self.status["started"] = self.is_running().into();
        if self.has_started() {
            let mut resources = self.spec["resources"].clone();
            set_field(&mut resources, "claims", Value::Null);
            set_field(&mut self.status, "allocatedResources", resources["requests"].clone());
            set_field(&mut self.status, "resources", resources);
        }
    }

    pub(super) fn record(&mut self, event: Occurrence) {
        self.events
            .push(Occurrence { field_path: format!("spec.{}{{{}}}", self.field, self.name()), ..event });
    }

    fn set_state(&mut self, state: Value) {
        let previous = std::mem::replace(&mut self.status["state"], state);
        if previous["terminated"].is_object() {
            self.status["lastState"] = previous;
        }
    }
}
