use super::*;
use crate::Input;
use crate::meter::Meter;
use crate::span::MINUTE;
use serde_json::{Value, json};

#[test]
fn every_format_has_the_waits_by_size_and_the_original_names() {
    let sizes = ["cpu=1", "cpu=2", "cpu=4,node=2", "cpu=8,gres/gpu=8,node=2", "cpu=5"];
    let mut text = "Account|Submit|Elapsed|AllocTRES\n".to_owned();
    for (size, account) in sizes.iter().zip(["géo", "geo"].iter().cycle()) {
        text += &format!("{account}|2026-03-01T09:00:00|01:00|{size}\n");
    }
    let input =
        Input::parse(text.as_bytes(), Some(b"nodes: [{name: n, resources: {cpu: 8}}]"), None).unwrap();
    let workload = input.workload(0).unwrap();

    let mut meter = Meter::new(&workload, true, false);
    workload.jobs.iter().for_each(|job| meter.job_arrived(0, job));
    for (job, minutes) in workload.jobs.iter().zip([1, 2, 4, 9]) {
        meter.job_started(minutes * MINUTE, job, true);
    }
    let variants = vec![VariantResult { name: "a".to_owned(), notes: [].into(), runs: vec![meter.finish()] }];
    let report = Report {
        input: String::new(),
        jobs: 5,
        pods: 7,
        nodes: 1,
        is_fill: false,
        notes: Vec::new(),
        variants,
    };

    let table = report.table().split_whitespace().collect::<Vec<_>>().join(" ");
    let expected = "Mean wait by job size up to 1 CPU 1m 2 to 4 CPUs 3m 5 to 16 GPUs 9m \
                    Longest wait by job size up to 1 CPU 1m 2 to 4 CPUs 4m 5 to 16 GPUs 9m \
                    Never started by job size 5 to 16 CPUs 1 ";
    assert!(table.contains(expected) && table.contains("géo 2m30s"), "{table}");
    assert!(report.html().contains("2 to 4 CPUs</th><td>3m</td>"));

    let json: Value = serde_json::from_str(&report.json()).unwrap();
    let expected = json!({"name": "5 to 16 CPUs", "jobs": 1, "neverStarted": 1, "waitSeconds": null});
    assert_eq!(json["variants"][0]["runs"][0]["sizes"][2], expected);
}
