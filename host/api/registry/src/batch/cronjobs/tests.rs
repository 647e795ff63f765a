//! Tests that defaulting, validation and printing of CronJobs match upstream.

use super::*;
use orlop_apimachinery::UserInfo;

fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
    let user = UserInfo::master("admin");
    f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
}

fn cron(more: Value) -> Value {
    let pod = json!({"restartPolicy": "OnFailure", "containers": [{"name": "a", "image": "i"}]});
    let mut spec = json!({"schedule": "*/5 * * * *", "jobTemplate": {"spec": {"template": {"spec": pod}}}});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let mut cron = json!({"apiVersion": "batch/v1", "kind": "CronJob", "spec": spec,
        "metadata": {"name": "tick", "creationTimestamp": "2026-01-01T00:50:00Z"}});
    CronJobs.default(&mut cron);
    cron
}

fn words(errors: &[Cause]) -> Vec<String> {
    errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
}

#[track_caller]
fn check(more: Value, expected: &[&str]) {
    assert_eq!(words(&with(|cx| CronJobs.validate(cx, &cron(more)))), expected);
}

#[test]
fn defaults_match_upstream() {
    let cron = cron(json!({}));
    let spec = &cron["spec"];
    assert_eq!((&spec["concurrencyPolicy"], &spec["suspend"]), (&json!("Allow"), &json!(false)));
    assert_eq!(spec["successfulJobsHistoryLimit"], 3);
    assert_eq!(spec["failedJobsHistoryLimit"], 1);
    let job = &spec["jobTemplate"]["spec"];
    assert_eq!(job.get("backoffLimit"), None, "the Job gets its defaults itself");
    assert_eq!(job["template"]["spec"]["containers"][0]["terminationMessagePolicy"], "File");
    assert_eq!(words(&with(|cx| CronJobs.validate(cx, &cron))), [""; 0]);
}

#[test]
fn errors_match_upstream() {
    check(json!({"schedule": ""}), &["spec.schedule: Required value"]);
    check(
        json!({"schedule": "* * * *", "concurrencyPolicy": "Maybe", "startingDeadlineSeconds": -1}),
        &[
            "spec.schedule: Invalid value: \"* * * *\": expected exactly 5 fields, found 4: [* * * *]",
            "spec.startingDeadlineSeconds: Invalid value: -1: must be greater than or equal to 0",
            "spec.concurrencyPolicy: Unsupported value: \"Maybe\": supported values: \"Allow\", \"Forbid\", \"Replace\"",
        ],
    );
    check(
        json!({"schedule": "TZ=UTC 0 0 * * *"}),
        &[
            "spec.schedule: Invalid value: \"TZ=UTC 0 0 * * *\": cannot use TZ or CRON_TZ in schedule, use timeZone field instead",
        ],
    );
    let pod = json!({"spec": {"containers": [{"name": "a", "image": "i"}]}});
    check(
        json!({"jobTemplate": {"spec": {"selector": {}, "manualSelector": true, "template": pod}}}),
        &[
            "spec.jobTemplate.spec.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\"",
            "spec.jobTemplate.spec.selector: Invalid value: {}: `selector` will be auto-generated",
            "spec.jobTemplate.spec.manualSelector: Unsupported value: true: supported values: \"nil\", \"false\"",
        ],
    );
    let mut long = cron(json!({}));
    long["metadata"]["name"] = "a".repeat(53).into();
    let found = words(&with(|cx| CronJobs.validate(cx, &long)));
    assert!(found[0].ends_with(": must be no more than 52 characters"), "{found:?}");
}

#[test]
fn time_zones_must_be_in_the_database() {
    check(json!({"timeZone": "Europe/Berlin"}), &[]);
    for (name, reason) in [
        ("", "timeZone must be nil or non-empty string"),
        ("Europe/Entenhausen", "unknown time zone Europe/Entenhausen"),
        ("../UTC", "unknown time zone ../UTC"),
        ("local", "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"),
    ] {
        check(json!({"timeZone": name}), &[&format!("spec.timeZone: Invalid value: {name:?}: {reason}")]);
    }
}

#[test]
fn the_table_shows_the_last_run() {
    let mut cron = cron(json!({"timeZone": "Asia/Tokyo"}));
    let row = |cron: &Value| with(|cx| CronJobs.cells(cx, cron));
    assert_eq!(
        row(&cron)[1..7],
        [json!("*/5 * * * *"), json!("Asia/Tokyo"), json!("False"), json!(0), json!("<none>"), json!("10m")]
    );
    cron["status"] = json!({"active": [{"name": "tick-1"}], "lastScheduleTime": "2026-01-01T00:55:00Z"});
    assert_eq!(row(&cron)[4..6], [json!(1), json!("5m")]);
    assert_eq!(row(&cron)[7..], [json!("a"), json!("i"), json!("<none>")]);
    assert_eq!(CronJobs.columns().len(), row(&cron).len());
}
