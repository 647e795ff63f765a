//! Validates a Job's status, so that every Job controller keeps the guarantees that readers rely on.
//!
//! Unchanged fields are not validated, so that an existing error does not block updates.
//!
//! Source: `validateJobStatus`, `ValidateJobStatusUpdate`, `getStatusValidationOptions`.

use super::indexes;
use super::job_spec::{INDEXED, given};
use super::policies::wrong;
use crate::at;
use crate::core::podtemplates::not_negative;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, duplicate, invalid, required};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

/// Whether a condition of a Job is true.
pub(super) fn is(job: &Value, condition: &str) -> bool {
    state(job, condition) == "True"
}

fn state<'a>(job: &'a Value, condition: &str) -> &'a str {
    let conditions = items(job, &["status", "conditions"]);
    conditions.iter().find(|c| text(c, &["type"]) == condition).map_or("", |c| text(c, &["status"]))
}

fn is_finished(job: &Value) -> bool {
    is(job, "Complete") || is(job, "Failed")
}

/// The old and new Job, and the errors found so far.
struct Check<'a> {
    new: &'a Value,
    old: &'a Value,
    path: Path,
    errors: Vec<Cause>,
}

impl Check<'_> {
    fn status(&self) -> &Value {
        self.new.get("status").unwrap_or(&Value::Null)
    }

    fn count(&self, key: &str) -> i64 {
        number(self.new, &["status", key])
    }

    fn changed(&self, keys: &[&str]) -> bool {
        let field = |job: &Value, key: &str| at(job, &["status", key]).filter(|v| !v.is_null()).cloned();
        keys.iter().any(|key| field(self.new, key) != field(self.old, key))
    }

    fn turned(&self, conditions: &[&str]) -> bool {
        conditions.iter().any(|condition| is(self.new, condition) != is(self.old, condition))
    }

    /// Reports an invalid value in a status field.
    fn field(&mut self, key: &str, detail: &str) {
        let value = self.status().get(key).cloned().unwrap_or_default();
        self.errors.push(invalid(&self.path.child(key), value, detail));
    }

    fn conditions(&mut self, holds: bool, detail: &str) {
        if holds {
            self.errors.push(wrong(&self.path.child("conditions"), detail));
        }
    }
}

/// Validates a write to `/status`.
pub(super) fn errors(new: &Value, old: &Value) -> Vec<Cause> {
    let mut check = Check { new, old, path: Path::new("status"), errors: Vec::new() };
    let counts = ["active", "succeeded", "failed", "ready", "terminating"];
    let status = new.get("status").unwrap_or(&Value::Null);
    not_negative(status, &counts, &Path::new("status"), &mut check.errors);
    uncounted(&mut check);
    conditions(&mut check);
    times(&mut check);
    finished(&mut check);
    completion_indexes(&mut check);
    if check.changed(&["ready", "active"]) && check.count("ready") > check.count("active") {
        check.field("ready", "cannot set more ready pods than active");
    }
    if check.count("failed") < number(old, &["status", "failed"]) {
        check.field("failed", "cannot decrease the failed counter");
    }
    // Scaling down an indexed Job can remove indexes that had succeeded.
    let size = |key: &str| at(new, &["spec", key]);
    let is_elastic = is_indexed(new) && size("completions") == size("parallelism");
    if !is_elastic && check.count("succeeded") < number(old, &["status", "succeeded"]) {
        check.field("succeeded", "cannot decrease the succeeded counter");
    }
    check.errors
}

fn is_indexed(job: &Value) -> bool {
    text(job, &["spec", "completionMode"]) == INDEXED
}

fn uncounted(check: &mut Check<'_>) {
    let (new, mut seen) = (check.new, BTreeSet::new());
    for list in ["succeeded", "failed"] {
        let path = check.path.child("uncountedTerminatedPods").child(list);
        for (i, uid) in items(new, &["status", "uncountedTerminatedPods", list]).iter().enumerate() {
            let uid = uid.as_str().unwrap_or_default();
            if uid.is_empty() {
                check.errors.push(invalid(&path.index(i), uid, "must not be empty"));
            } else if !seen.insert(uid) {
                check.errors.push(duplicate(&path.index(i), uid));
            }
        }
    }
}

fn conditions(check: &mut Check<'_>) {
    let (new, old) = (check.new, check.old);
    let (complete, failed) = (is(new, "Complete"), is(new, "Failed"));
    let (success, target) = (is(new, "SuccessCriteriaMet"), is(new, "FailureTarget"));
    let turned = check.turned(&["Complete", "Failed"]);
    check.conditions(turned && complete && failed, "cannot set Complete=True and Failed=true conditions");
    let turned = check.turned(&["Complete", "FailureTarget"]);
    check.conditions(
        turned && complete && target,
        "cannot set Complete=True and FailureTarget=true conditions",
    );
    let turned = check.turned(&["Failed"]) || check.changed(&["failedIndexes"]);
    check.conditions(
        turned && failed && !target,
        "cannot set Failed=True condition without the FailureTarget=true condition",
    );
    let turned = check.turned(&["Complete", "SuccessCriteriaMet"]);
    check.conditions(
        turned && complete && !success,
        "cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
    );
    check.conditions(success && failed, "cannot set SuccessCriteriaMet=True and Failed=true conditions");
    check.conditions(
        success && target,
        "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions",
    );
    let has_policy = at(new, &["spec", "successPolicy"]).is_some_and(|p| !p.is_null());
    check.conditions(
        has_policy && !success && complete,
        "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True",
    );
    for condition in ["Failed", "Complete", "FailureTarget"] {
        let detail = format!("cannot disable the terminal {condition}=True condition");
        check.conditions(is(old, condition) && !is(new, condition), &detail);
    }
    let before = is(old, "SuccessCriteriaMet");
    check.conditions(before && !success, "cannot disable the SuccessCriteriaMet=True condition");
    check.conditions(
        is(old, "Complete") && !before && success,
        "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions",
    );
}

fn times(check: &mut Check<'_>) {
    let (new, old) = (check.new, check.old);
    let time = |job: &Value, key: &str| text(job, &["status", key]).parse::<jiff::Timestamp>().ok();
    let (start, end) = (time(new, "startTime"), time(new, "completionTime"));
    let complete = is(new, "Complete");
    if check.turned(&["Complete"]) || check.changed(&["completionTime"]) {
        if end.is_some() && !complete {
            check.field(
                "completionTime",
                "cannot set completionTime when there is no Complete=True condition",
            );
        }
        if end.is_none() && complete {
            let detail = "completionTime is required for Complete jobs";
            check.errors.push(required(&check.path.child("completionTime"), detail));
        }
    }
    if check.changed(&["startTime", "completionTime"])
        && start.zip(end).is_some_and(|(start, end)| end < start)
    {
        check.field("completionTime", "must be equal to or after `startTime`");
    }
    if end.zip(time(old, "completionTime")).is_some_and(|(new, old)| new != old) {
        check.field("completionTime", "field is immutable");
    }
    let is_resuming = is(old, "Suspended") && state(new, "Suspended") == "False";
    let is_suspended = at(new, &["spec", "suspend"]).is_some_and(|s| s == true);
    let before = time(old, "startTime");
    if before.is_some() && before != start && !is_resuming && !is_suspended {
        check.field("startTime", "field is immutable for unsuspended job once set");
    }
}

fn finished(check: &mut Check<'_>) {
    let new = check.new;
    if !is_finished(new) {
        return;
    }
    let turned = !is_finished(check.old);
    if (turned || check.changed(&["active"])) && check.count("active") > 0 {
        check.field("active", "active>0 is invalid for finished job");
    }
    if (turned || check.changed(&["terminating"])) && check.count("terminating") > 0 {
        check.field("terminating", "terminating>0 is invalid for finished job");
    }
    let spec = new.get("spec").unwrap_or(&Value::Null);
    let never_began = spec["suspend"] == true && spec["completions"] == 0;
    let has_start = given(check.status(), "startTime").is_some();
    if (turned || check.changed(&["startTime"])) && !never_began && !has_start {
        check.errors.push(required(&check.path.child("startTime"), "startTime is required for finished job"));
    }
    let uncounted = |list| !items(new, &["status", "uncountedTerminatedPods", list]).is_empty();
    let changed = turned || check.changed(&["uncountedTerminatedPods"]);
    if changed && (uncounted("succeeded") || uncounted("failed")) {
        check.field("uncountedTerminatedPods", "must be empty for finished job");
    }
}

fn completion_indexes(check: &mut Check<'_>) {
    let new = check.new;
    let completions = at(new, &["spec", "completions"]).and_then(Value::as_i64);
    let (done, failed) = (text(new, &["status", "completedIndexes"]), given(&new["status"], "failedIndexes"));
    let failed_text = failed.and_then(Value::as_str).unwrap_or_default();
    let (done_changed, failed_changed) =
        (check.changed(&["completedIndexes"]), check.changed(&["failedIndexes"]));
    if done_changed {
        if let Some(Err(reason)) = completions.map(|maximum| indexes::count(done, maximum)) {
            check.field("completedIndexes", &format!("error parsing completedIndexes: {reason}"));
        }
        if !done.is_empty() && !is_indexed(new) {
            let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
            check.field("completedIndexes", detail);
        }
    }
    let by_index = at(new, &["spec", "backoffLimitPerIndex"]).is_some_and(|l| !l.is_null());
    if failed_changed && failed.is_some() {
        if !by_index {
            let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            check.field("failedIndexes", detail);
        } else if let Some(Err(reason)) = completions.map(|maximum| indexes::count(failed_text, maximum)) {
            check.field("failedIndexes", &format!("error parsing failedIndexes: {reason}"));
        }
    }
    if (done_changed || failed_changed)
        && let Some(both) = completions.and_then(|maximum| indexes::overlap(done, failed_text, maximum))
    {
        let detail = format!("failedIndexes and completedIndexes overlap at index: {both}");
        check.field("failedIndexes", &detail);
    }
}
