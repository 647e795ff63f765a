//! CronJobs.
//!
//! Source: `pkg/registry/batch/cronjob`, `validateCronJobSpec`, `printCronJob`.

use super::job_spec::{given, job_spec};
use super::jobs::{SELECTOR, default_pod_failure_policy, spec_warnings};
use crate::core::podtemplates::{
    CONTAINERS, IMAGES, default_template, not_negative, template_cells, workload_name_warning,
};
use crate::json::{items, set_default, set_text, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, name_cell, since,
};
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use orlop_cron::{Schedule, time_zone};
use serde_json::{Value, json};

/// The strategy of cronjobs.
#[derive(Debug)]
pub(crate) struct CronJobs;

/// Jobs are named after a CronJob and the minute: `-` and ten digits.
const NAME_MAX: usize = 52;
const POLICIES: [&str; 3] = ["Allow", "Forbid", "Replace"];

impl Strategy for CronJobs {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, cron: &mut Value) {
        let Some(spec) = cron.get_mut("spec").and_then(Value::as_object_mut) else { return };
        if let Some(template) = spec.get_mut("jobTemplate") {
            default_template(template);
            if let Some(job) = template.get_mut("spec").and_then(Value::as_object_mut) {
                default_pod_failure_policy(job);
            }
        }
        set_text(spec, "concurrencyPolicy", "Allow");
        set_default(spec, "suspend", false);
        set_default(spec, "successfulJobsHistoryLimit", 3);
        set_default(spec, "failedJobsHistoryLimit", 1);
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, cron: &mut Value) {
        cron["status"] = json!({});
    }

    fn validate(&self, _cx: &Context<'_>, cron: &Value) -> Vec<Cause> {
        let mut errors = spec_errors(cron, None);
        let name = text(cron, &["metadata", "name"]);
        if name.len() > NAME_MAX {
            let at = Path::new("metadata").child("name");
            errors.push(invalid(&at, name, "must be no more than 52 characters"));
        }
        errors
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        spec_errors(new, Some(old))
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        let job = |cron: &'_ Value| at(cron, &["spec", "jobTemplate", "spec"]).cloned().unwrap_or_default();
        let mut found = Vec::from_iter(workload_name_warning(new, old));
        found.extend(spec_warnings(&job(new), old.map(job).as_ref(), "spec.jobTemplate.spec"));
        if old.is_some() && text(new, &["spec", "schedule"]).contains("TZ") {
            found.push("cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details".into());
        }
        found
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Schedule", "The schedule in Cron format, see https://en.wikipedia.org/wiki/Cron."),
                Column::new(
                    "Timezone",
                    "The time zone name for the given schedule, see https://en.wikipedia.org/wiki/List_of_tz_database_time_zones.",
                ),
                Column::new(
                    "Suspend",
                    "This flag tells the controller to suspend subsequent executions, it does not apply to already started executions.  Defaults to false.",
                )
                .typed("boolean"),
                Column::new("Active", "A list of pointers to currently running jobs.").typed("integer"),
                Column::new(
                    "Last Schedule",
                    "Information when was the last time the job was successfully scheduled.",
                ),
                AGE_COLUMN,
                CONTAINERS,
                IMAGES,
                SELECTOR,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, cron: &Value) -> Vec<Value> {
        let or_none = |text: &str| if text.is_empty() { "<none>".to_owned() } else { text.to_owned() };
        let suspended = match at(cron, &["spec", "suspend"]).and_then(Value::as_bool) {
            Some(true) => "True",
            Some(false) => "False",
            None => "<unset>",
        };
        let last = at(cron, &["status", "lastScheduleTime"]).filter(|t| !t.is_null());
        let mut cells = vec![
            name_cell(cron),
            text(cron, &["spec", "schedule"]).into(),
            or_none(text(cron, &["spec", "timeZone"])).into(),
            suspended.into(),
            items(cron, &["status", "active"]).len().into(),
            last.map_or_else(|| "<none>".to_owned(), |last| since(cx, Some(last))).into(),
            age_cell(cx, cron),
        ];
        cells.extend(template_cells(at(cron, &["spec", "jobTemplate"]).unwrap_or(&Value::Null)));
        cells
    }
}

fn spec_errors(cron: &Value, old: Option<&Value>) -> Vec<Cause> {
    let path = Path::new("spec");
    let spec = cron.get("spec").unwrap_or(&Value::Null);
    let mut errors = Vec::new();
    schedule(spec, old, &path.child("schedule"), &mut errors);
    not_negative(spec, &["startingDeadlineSeconds"], &path, &mut errors);
    let zone = given(spec, "timeZone").and_then(Value::as_str);
    let before = old.and_then(|old| at(old, &["spec", "timeZone"])).and_then(Value::as_str);
    if let Some(name) = zone.filter(|_| old.is_none() || zone != before)
        && let Some(reason) = zone_error(name)
    {
        errors.push(invalid(&path.child("timeZone"), name, &reason));
    }
    match text(spec, &["concurrencyPolicy"]) {
        "" => errors.push(required(&path.child("concurrencyPolicy"), "")),
        policy if POLICIES.contains(&policy) => {}
        other => errors.push(not_supported(&path.child("concurrencyPolicy"), other, &POLICIES)),
    }
    let at_job = path.child("jobTemplate").child("spec");
    let job = at(spec, &["jobTemplate", "spec"]).unwrap_or(&Value::Null);
    errors.extend(job_spec(job, &at_job));
    if let Some(selector) = given(job, "selector") {
        let detail = "`selector` will be auto-generated";
        errors.push(invalid(&at_job.child("selector"), selector.clone(), detail));
    }
    if given(job, "manualSelector").is_some_and(|manual| manual == true) {
        errors.push(not_supported(&at_job.child("manualSelector"), true, &["nil", "false"]));
    }
    not_negative(spec, &["successfulJobsHistoryLimit", "failedJobsHistoryLimit"], &path, &mut errors);
    errors
}

fn schedule(spec: &Value, old: Option<&Value>, path: &Path, errors: &mut Vec<Cause>) {
    let schedule = text(spec, &["schedule"]);
    if schedule.is_empty() {
        errors.push(required(path, ""));
        return;
    }
    if let Err(error) = Schedule::parse(schedule) {
        errors.push(invalid(path, schedule, &error.to_string()));
    }
    if !schedule.contains("TZ") {
        return;
    }
    // An existing CronJob may keep a time zone that its schedule already has.
    let had = old.is_some_and(|old| text(old, &["spec", "schedule"]).contains("TZ"));
    if !had {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        errors.push(invalid(path, schedule, detail));
    } else if given(spec, "timeZone").is_some() {
        let detail = "cannot use both timeZone field and TZ or CRON_TZ in schedule";
        errors.push(invalid(path, schedule, detail));
    }
}

fn zone_error(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("timeZone must be nil or non-empty string".into());
    }
    let is_part = |part: &str| {
        let plain = |b: u8| b.is_ascii_alphanumeric() || b".-_+".contains(&b);
        (1..=14).contains(&part.len())
            && part != "."
            && part != ".."
            && !part.starts_with('-')
            && part.bytes().all(plain)
    };
    if !name.split('/').all(is_part) {
        return Some(format!("unknown time zone {name}"));
    }
    if name.eq_ignore_ascii_case("Local") {
        return Some(
            "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".into(),
        );
    }
    time_zone(name).err().map(|error| error.to_string())
}

#[cfg(test)]
mod tests;
