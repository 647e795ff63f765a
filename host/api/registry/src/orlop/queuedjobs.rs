//! `orlop.dev/v1` QueuedJobs. A create keeps its status, so that the scheduler needs only one write.

use super::batchqueues::check_duration;
use super::check_readable;
use crate::json::{items, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, SelectableField, Strategy, age_cell,
    human_duration, keep_all_but_status, name_cell,
};
use jiff::Timestamp;
use orlop_apimachinery::field::{Path, forbidden};
use orlop_apimachinery::status::Cause;
use orlop_batch::JobStatus;
use serde_json::Value;

const SCHEDULER: &str = "system:kube-scheduler";

#[derive(Debug)]
pub(crate) struct QueuedJobs;

impl Strategy for QueuedJobs {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = check_readable::<JobStatus>(object, "status");
        check_duration(&object["spec"], "timeLimit", &mut errors);
        errors
    }

    /// With an owner reference or a finalizer, a user who may only hold a job could delete it or prevent its deletion.
    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let is_added = |field: &&str| {
            let before = items(old, &["metadata", field]);
            items(new, &["metadata", field]).iter().any(|item| !before.contains(item))
        };
        let added = ["finalizers", "ownerReferences"].into_iter().filter(is_added);
        added
            .filter(|_| cx.user.name != SCHEDULER)
            .map(|field| forbidden(&Path::new("metadata").child(field), "only the scheduler can add entries"))
            .chain(self.validate(cx, new))
            .collect()
    }

    fn validate_status_update(&self, cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        self.validate(cx, new)
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        let is_late =
            old.is_some_and(|old| old["status"]["phase"] == "Finished" && old["spec"] != new["spec"]);
        Vec::from_iter(
            is_late.then(|| "the job has finished; changing its spec does not restart it".to_owned()),
        )
    }

    fn selectable_fields(&self) -> &[SelectableField] {
        const {
            &[
                SelectableField::new("status.phase", &[&["status", "phase"]]),
                SelectableField::new("status.queue", &[&["status", "queue"]]),
                SelectableField::new("status.user", &[&["status", "user"]]),
            ]
        }
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Queue", "The BatchQueue."),
                Column::new("User", "The user who is charged."),
                Column::new("Phase", "Whether the job waits or runs."),
                Column::new("Position", "The job's place among all waiting groups."),
                Column::new("Expected Start", "When the job is expected to start."),
                Column::new("Reason", "Why the job waits or was stopped."),
                Column::new("Outcome", "How a finished job ended."),
                AGE_COLUMN,
                Column::new("Exit Code", "The exit code of a finished job.").wide(),
                Column::new("Time Limit", "How long the job may run.").wide(),
                Column::new("Message", "The reason, as a sentence.").wide(),
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let status = |field| text(object, &["status", field]);
        let position = object["status"]["position"].as_i64().map(|position| position.to_string());
        let exit_code = object["status"]["exitCode"].as_i64().map(|code| code.to_string());
        let start = status("expectedStartTime").parse::<Timestamp>().ok().map(|start| {
            match start.as_second() - cx.now.as_second() {
                ..=0 => "now".to_owned(),
                seconds => format!("in {}", human_duration(seconds)),
            }
        });
        vec![
            name_cell(object),
            status("queue").into(),
            status("user").into(),
            status("phase").into(),
            position.unwrap_or_default().into(),
            start.unwrap_or_default().into(),
            status("reason").into(),
            status("outcome").into(),
            age_cell(cx, object),
            exit_code.unwrap_or_default().into(),
            status("timeLimit").into(),
            status("message").into(),
        ]
    }
}
