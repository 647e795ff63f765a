//! The container of one pod on a fake node: its states, and the pod status that a kubelet reports for them.

use super::objects::{condition, is_deleted, is_terminal, job_name, number, text};
use super::workload::{PROGRAM_ANNOTATION, Program};
use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

const SIGKILL_EXIT_CODE: u64 = 137;

/// Why a container ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// It exited without a signal.
    Program,
    /// The pod's `activeDeadlineSeconds` passed.
    Deadline,
    /// The queue deleted the pod.
    Queue,
    /// The pod was deleted for another reason, or the control plane declared it failed.
    Deleted,
    Reboot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Exit {
    pub(super) cause: Cause,
    pub(super) code: u64,
    pub(super) time: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Creating,
    ImagePullBackOff,
    Running,
    /// It has received SIGTERM, and will exit like this.
    Stopping(Exit),
    Terminated(Exit),
}

pub(super) struct Container {
    pub(super) job: String,
    pub(super) index: Option<u64>,
    pub(super) state: State,
    /// The last state that the API server accepted.
    pub(super) reported: Option<State>,
    pub(super) pod_is_deleted: bool,
    program: Program,
    admitted: Timestamp,
    started: Option<Timestamp>,
}

impl Container {
    pub(super) fn new(pod: &Value) -> Result<Self> {
        let annotations = &pod["metadata"]["annotations"];
        Ok(Self {
            job: job_name(pod).to_owned(),
            index: annotations.get("batch.kubernetes.io/job-completion-index").map(number),
            state: State::Creating,
            reported: None,
            pod_is_deleted: false,
            program: serde_json::from_str(text(&annotations[PROGRAM_ANNOTATION]))?,
            admitted: Timestamp::now(),
            started: None,
        })
    }

    pub(super) fn exit(&self) -> Option<Exit> {
        match self.state {
            State::Terminated(exit) => Some(exit),
            _ => None,
        }
    }

    /// Does nothing if it has already ended.
    pub(super) fn terminate(&mut self, cause: Cause, code: u64) {
        if self.exit().is_none() {
            self.state = State::Terminated(Exit { cause, code, time: Timestamp::now() });
        }
    }

    /// Takes at most one step. `pod` is null if it was deleted by force.
    pub(super) fn advance(&mut self, pod: &Value) {
        self.pod_is_deleted = pod.is_null() || is_deleted(pod);

        let now = Timestamp::now();
        match (self.state, self.stop_cause(pod, now)) {
            (State::Creating | State::ImagePullBackOff, Some(cause)) => {
                self.terminate(cause, SIGKILL_EXIT_CODE)
            }
            (State::Creating, None) if self.program.image_is_missing => self.state = State::ImagePullBackOff,
            (State::Creating, None) => {
                self.started = Some(now);
                self.state = State::Running;
            }
            (State::Running, Some(cause)) => self.send_sigterm(pod, cause, now),
            (State::Running, None) if self.is_done(now) => {
                let code = if self.index.unwrap_or(0) == 0 { self.program.exit_code } else { 0 };
                self.terminate(Cause::Program, code);
            }
            (State::Stopping(exit), _) if now >= exit.time => self.terminate(exit.cause, exit.code),
            _ => {}
        }
    }

    fn is_done(&self, now: Timestamp) -> bool {
        let run = self.started.zip(self.program.run_millis);
        run.is_some_and(|(started, millis)| now >= started + SignedDuration::from_millis(millis))
    }

    fn stop_cause(&self, pod: &Value, now: Timestamp) -> Option<Cause> {
        if self.pod_is_deleted || is_terminal(pod) {
            let reason = condition(pod, "DisruptionTarget").map(|it| text(&it["reason"]));
            let is_by_queue = matches!(reason, Some("RequeuedByScheduler" | "TimeLimitExceeded"));
            return Some(if is_by_queue { Cause::Queue } else { Cause::Deleted });
        }

        // The deadline counts from the pod's `startTime`, even if it is set later.
        let deadline = pod["spec"]["activeDeadlineSeconds"].as_i64()?;
        (now.as_second() - self.admitted.as_second() >= deadline).then_some(Cause::Deadline)
    }

    fn send_sigterm(&mut self, pod: &Value, cause: Cause, now: Timestamp) {
        if let Some(code) = self.program.sigterm_exit_code {
            return self.terminate(cause, code);
        }

        let grace_period = pod["metadata"]["deletionGracePeriodSeconds"]
            .as_i64()
            .or(pod["spec"]["terminationGracePeriodSeconds"].as_i64());
        let time = now + SignedDuration::from_secs(grace_period.unwrap_or(0));
        self.state = State::Stopping(Exit { cause, code: SIGKILL_EXIT_CODE, time });
    }

    pub(super) fn pod_status(&self) -> Value {
        let phase = match self.state {
            State::Creating | State::ImagePullBackOff => "Pending",
            State::Running | State::Stopping(_) => "Running",
            State::Terminated(exit) if exit.code == 0 && exit.cause != Cause::Deadline => "Succeeded",
            State::Terminated(_) => "Failed",
        };
        let is_ready = phase == "Running";
        let ready = if is_ready { "True" } else { "False" };
        let since = seconds(self.exit().map(|exit| exit.time).or(self.started).unwrap_or(self.admitted));

        let mut status = json!({
            "phase": phase,
            "startTime": seconds(self.admitted),
            "conditions": [
                {"type": "Initialized", "status": "True", "lastTransitionTime": seconds(self.admitted)},
                {"type": "ContainersReady", "status": ready, "lastTransitionTime": since},
                {"type": "Ready", "status": ready, "lastTransitionTime": since},
            ],
            "containerStatuses": [{
                "name": "main",
                "image": "program",
                "imageID": "",
                "ready": is_ready,
                "started": is_ready,
                "restartCount": 0,
                "state": self.container_state(),
            }],
        });
        if self.exit().is_some_and(|exit| exit.cause == Cause::Deadline) {
            status["reason"] = json!("DeadlineExceeded");
        }
        status
    }

    fn container_state(&self) -> Value {
        let started = self.started.map(seconds);
        match self.state {
            State::Creating => json!({"waiting": {"reason": "ContainerCreating"}}),
            State::ImagePullBackOff => json!({"waiting": {"reason": "ImagePullBackOff"}}),
            State::Running | State::Stopping(_) => json!({"running": {"startedAt": started}}),
            State::Terminated(exit) if started.is_none() => {
                json!({"terminated": {"exitCode": exit.code, "reason": "ContainerStatusUnknown"}})
            }
            State::Terminated(exit) => json!({"terminated": {
                "exitCode": exit.code,
                "reason": if exit.code == 0 { "Completed" } else { "Error" },
                "startedAt": started,
                "finishedAt": seconds(exit.time),
            }}),
        }
    }
}

/// Formats a `metav1.Time`.
pub(super) fn seconds(time: Timestamp) -> String {
    format!("{time:.0}")
}
