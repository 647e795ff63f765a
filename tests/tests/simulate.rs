//! `orlop simulate` with the built-in plugins, on workloads whose results can be worked out by hand.

mod history;

use anyhow::{Context, Result, ensure};
use orlop_plugin_fixtures::scheduler as fixture;
use orlop_tests::{Output, artifact, binary, capture, plugin_cache, repository};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use tempfile::TempDir;

/// A directory with `scenario.yaml`.
struct Scenario(TempDir);

impl Scenario {
    fn new(text: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("scenario.yaml"), text)?;
        Ok(Self(directory))
    }

    fn example(name: &str) -> Result<Self> {
        Self::new(&fs::read_to_string(repository().join("docs/examples/scenarios").join(name))?)
    }

    fn try_run(&self, line: &str) -> Result<Output> {
        let mut command = Command::new(binary()?);
        command.args(["simulate", "scenario.yaml", "--plugin-cache"]).arg(plugin_cache()?);
        capture(command.args(line.split_whitespace()).current_dir(self.0.path()))
    }

    fn run(&self, line: &str) -> Result<String> {
        let out = self.try_run(line)?;
        ensure!(out.success, "{line}: {out:?}");
        Ok(out.stdout)
    }

    /// Returns the first run of each variant.
    fn runs<const N: usize>(&self, line: &str) -> Result<[Value; N]> {
        let report: Value = serde_json::from_str(&self.run(&format!("{line} -o json"))?)?;
        let runs: Vec<Value> =
            report["variants"].as_array().into_iter().flatten().map(|it| it["runs"][0].clone()).collect();
        runs.try_into().ok().with_context(|| format!("expected {N} variants: {report}"))
    }

    fn file(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.0.path().join(name))?)
    }
}

fn number(run: &Value, pointer: &str) -> f64 {
    run.pointer(pointer).and_then(Value::as_f64).unwrap_or(f64::NAN)
}

fn expect(run: &Value, expected: &[(&str, f64)]) -> Result<()> {
    for (pointer, value) in expected {
        ensure!((number(run, pointer) - value).abs() < 0.005, "expected {value} at {pointer}: {run}");
    }
    Ok(())
}

const QUEUE: &str = "
nodes: [{name: n, resources: {cpu: 4}}]
workloads: [{name: job, namespace: lab, count: 3, runTime: 1h, requests: {cpu: 3}}]
";

#[test]
fn jobs_queue_for_a_node_and_more_nodes_shorten_the_wait() -> Result<()> {
    let [one, three] = Scenario::new(QUEUE)?.runs("--add-nodes 2")?;
    expect(
        &one,
        &[
            ("/durationSeconds", 10_800.0),
            ("/waitSeconds/p50", 3600.0),
            ("/waitSeconds/max", 7200.0),
            ("/boundedSlowdown", 2.0),
            ("/resources/0/utilisation", 0.75),
            ("/resources/0/fragmentation", 0.25),
            ("/namespaces/0/shares/cpu", 1.0),
        ],
    )?;
    expect(&three, &[("/durationSeconds", 3600.0), ("/waitSeconds/max", 0.0), ("/boundedSlowdown", 1.0)])
}

#[test]
fn a_long_last_job_does_not_dilute_the_averages() -> Result<()> {
    let [run] = Scenario::new(
        "
duration: 10h
nodes: [{name: n, resources: {cpu: 4}}]
workloads:
  - {name: hourly, interval: 1h, runTime: 1h, requests: {cpu: 2}}
  - {name: long, count: 1, runTime: 30d, requests: {cpu: 1}}
",
    )?
    .runs("")?;
    expect(
        &run,
        &[
            ("/durationSeconds", 2_592_000.0),
            ("/averagedSeconds", 36_000.0),
            ("/resources/0/utilisation", 0.75),
        ],
    )
}

#[test]
fn preempted_and_lost_jobs_start_again() -> Result<()> {
    let scenario = Scenario::new(
        "
nodes: [{name: n, resources: {cpu: 4}, zones: [a]}]
workloads:
  - {name: low, namespace: low, count: 1, runTime: 2h, requests: {cpu: 4}}
  - {name: high, namespace: high, count: 1, start: 1h, runTime: 1h, requests: {cpu: 4}, spec: {priority: 10}}
  - {name: huge, count: 1, runTime: 1h, requests: {cpu: 5}}
variants:
  - {name: no preemption, disable: [DefaultPreemption]}
",
    )?;
    let [baseline, patient, outage] = scenario.runs("--fail-zone a@3h+1h")?;
    expect(
        &baseline,
        &[
            ("/preemptions", 1.0),
            ("/lostPodHours", 1.0),
            ("/waitSeconds/max", 0.0),
            ("/durationSeconds", 14_400.0),
        ],
    )?;
    expect(&baseline, &[("/jobs/neverStarted", 1.0), ("/namespaces/2/shares/cpu", 0.75)])?;
    ensure!(
        baseline["neverStartedReasons"][0][0] == "0/1 nodes are available: 1 Insufficient cpu.",
        "{baseline}"
    );
    expect(&patient, &[("/preemptions", 0.0), ("/waitSeconds/max", 3600.0), ("/durationSeconds", 10_800.0)])?;
    expect(&outage, &[("/lostPods", 1.0), ("/lostPodHours", 2.0), ("/durationSeconds", 21_600.0)])
}

#[test]
fn a_job_that_loses_its_node_and_fits_nowhere_is_counted() -> Result<()> {
    let scenario = Scenario::new(
        "
nodes: [{name: a, resources: {cpu: 4}, zones: [a]}, {name: b, resources: {cpu: 4}, zones: [b]}]
workloads:
  - {name: service, count: 1, runTime: 10h, requests: {cpu: 4}, spec: {nodeSelector: {topology.kubernetes.io/zone: a}}}
",
    )?;

    let [baseline, outage] = scenario.runs("--fail-zone a@1h")?;

    expect(&baseline, &[("/jobs/leftWithoutNode", 0.0)])?;
    expect(&outage, &[("/jobs/leftWithoutNode", 1.0), ("/jobs/neverStarted", 0.0)])
}

#[test]
fn the_batch_queue_backfills_reclaims_and_keeps_time_limits_and_budgets() -> Result<()> {
    let scenario = Scenario::new(
        "
nodes: [{name: n, count: 2, resources: {cpu: 2}}]
queues:
  - {name: guests, budgets: [{resource: cpu, hours: 100, period: Month}]}
  - {name: owners, guaranteed: {cpu: 1}}
workloads:
  - {name: first, queue: guests, count: 1, runTime: 2h, timeLimit: 2h, requests: {cpu: 2}}
  - {name: gang, queue: guests, count: 1, start: 1m, pods: 2, runTime: 3h, timeLimit: 3h, requests: {cpu: 2}}
  - {name: endless, queue: guests, count: 1, start: 2m, timeLimit: 1h, requests: {cpu: 1}}
  - {name: owner, queue: owners, count: 1, start: 3h, runTime: 1h, requests: {cpu: 1}}
  - {name: costly, queue: guests, count: 1, start: 1d, runTime: 1h, timeLimit: 99h, requests: {cpu: 1}}
  - {name: huge, queue: owners, count: 1, runTime: 1h, requests: {cpu: 3}}
",
    )?;
    let [queued, plain] = scenario.runs("--disable BatchPlanner --placements placements.csv")?;
    expect(&queued, &[("/jobs/completed", 4.0), ("/jobs/killed", 1.0), ("/preemptions", 2.0)])?;
    let reason = "CannotFit: A pod requests 3 CPU, but the largest node has 2 CPU.";
    ensure!(queued["neverStartedReasons"] == json!([[reason, 1]]), "{queued}");
    let placements = scenario.file("placements.csv")?;
    let rows = placements.lines().filter(|line| line.starts_with("baseline"));
    let hour = |row: &str| Some(row.split(',').nth(5)?.parse::<f64>().ok()? as u64 / 3600);
    ensure!(rows.filter_map(hour).eq([0, 0, 2, 2, 3, 4, 4, 31 * 24]), "{placements}");
    expect(&plain, &[("/jobs/killed", 0.0), ("/preemptions", 0.0)])
}

#[test]
fn a_job_with_several_pods_runs_only_when_all_are_bound() -> Result<()> {
    let scenario = Scenario::new(
        "
nodes: [{name: n, count: 2, resources: {cpu: 1}}]
workloads:
  - {name: single, count: 1, runTime: 1h, requests: {cpu: 1}}
  - {name: pair, count: 1, start: 1m, pods: 2, runTime: 1h, requests: {cpu: 1}}
",
    )?;
    let [run] = scenario.runs("")?;
    expect(&run, &[("/waitSeconds/max", 3540.0), ("/durationSeconds", 7200.0), ("/jobs/completed", 2.0)])
}

#[test]
fn the_same_seed_gives_the_same_bytes_with_any_number_of_threads() -> Result<()> {
    let text = fs::read_to_string(repository().join("docs/examples/scenarios/gpu-lab.yaml"))?;
    let scenario =
        Scenario::new(&text.replace("duration: 7d", "duration: 12h").replace("count: 6", "count: 2"))?;
    let outputs = |line: &str| {
        let json = scenario
            .run(&format!("{line} --fail-node gpu-0@3h+1h -o json --html r.html --placements p.csv"))?;
        anyhow::Ok([json, scenario.file("r.html")?, scenario.file("p.csv")?])
    };
    let first = outputs("--seed 7 --runs 2 --threads 1")?;
    ensure!(first == outputs("--seed 7 --runs 2 --threads 3")?);
    ensure!(first[2] != outputs("--seed 8 --runs 2")?[2]);
    ensure!(
        first[1].matches("<polyline").count() >= 16
            && !first[1].contains("NaN")
            && !first[1].contains("http:")
    );
    Ok(())
}

#[test]
fn names_stay_text_in_the_page_and_the_spreadsheet() -> Result<()> {
    let scenario = Scenario::new(&format!("{QUEUE}variants: [{{name: '=<script>\"'}}]"))?;
    ensure!(scenario.run("--html r.html --placements p.csv")?.contains("baseline   =<script>\"\n"));
    ensure!(
        !scenario.file("r.html")?.contains("<script")
            && scenario.file("r.html")?.contains("=&#60;script&#62;&#34;")
    );
    ensure!(scenario.file("p.csv")?.contains("\n\"'=<script>\"\"\",0,lab,"));
    Ok(())
}

#[test]
fn mistakes_are_reported_before_anything_is_simulated() -> Result<()> {
    let scenario = Scenario::new(QUEUE)?;
    let controller = artifact("ORLOP_PLUGINS", "orlop/plugins")?.join("job.wasm");
    for (line, expected) in [
        ("--plugin GpuPaking", "did you mean `GpuPacking`?"),
        (r#"--plugin GpuPacking --config {"strategy":"Tight"}"#, "strategy"),
        ("--plugin missing.wasm", "cannot read missing.wasm"),
        ("--plugin ./scenario.yaml", "expected a ConstraintTemplate"),
        (&format!("--plugin {}", controller.display()), "is not a scheduler plugin"),
        ("--weight 3", "write NAME=3"),
        ("--weight NodeAffinity=0", "must be from 1 to 1000000"),
        ("--disable NodeLoad", "no profile enables it"),
        ("--fail-node n-1", "no node has the name or the labels \"n-1\""),
        ("--fail-node n-0@3", "is not a duration"),
        ("--remove-nodes 2", "only 1 match"),
        ("--no-baseline", "there are 0 variants"),
        ("--html scenario.yaml", "it is also an input"),
        ("--html missing/r.html", "its directory does not exist"),
    ] {
        let out = scenario.try_run(line)?;
        ensure!(!out.success && out.stdout.is_empty() && out.stderr.contains(expected), "{line}: {out:?}");
    }
    Ok(())
}

#[test]
fn a_plugin_that_crashes_stops_the_simulation() -> Result<()> {
    let scenario = Scenario::new(QUEUE)?;
    let manifest = fixture::manifest(r#"{"hooks": ["filter"]}"#);
    fs::write(
        scenario.0.path().join("bad.wasm"),
        fixture::build(&manifest, &[], &[("plugin.prepare", "unreachable")]),
    )?;
    let out = scenario.try_run("--plugin bad.wasm")?;
    ensure!(
        !out.success
            && out.stderr.contains("variant \"bad\"")
            && out.stderr.contains("failed at simulated time 0s"),
        "{out:?}"
    );
    Ok(())
}

#[test]
fn gpu_packing_passes_its_golden_tests() -> Result<()> {
    let mut command = Command::new(binary()?);
    command.args(["plugin", "test"]).arg(repository().join("plugins/builtin/scheduler/src/gpu_packing"));
    let out = capture(
        command.arg("--module").arg(artifact("ORLOP_PLUGINS", "orlop/plugins")?.join("gpu-packing.wasm")),
    )?;
    ensure!(out.success && out.stdout.contains("passed, 0 failed"), "{out:?}");
    Ok(())
}

#[test]
fn gpu_packing_never_overcommits_a_device_and_beats_best_fit() -> Result<()> {
    let shares = [("small", 0.2, 2), ("medium", 0.45, 6), ("large", 0.7, 4)];
    let shared = shares.map(|(name, share, cpu)| json!({ "name": name, "count": 30, "requests": { "cpu": cpu }, "gpuFraction": share }));
    let others = [
        json!({ "name": "whole", "count": 60, "requests": { "cpu": [4, 12], "nvidia.com/gpu": 1 } }),
        json!({ "name": "plain", "count": 20, "requests": { "cpu": 12 } }),
    ];
    let packing = |strategy| json!({ "name": strategy, "plugins": [{ "name": "GpuPacking", "weight": 1000, "config": { "strategy": strategy } }] });
    let scenario = json!({
        "nodes": [
            { "name": "rich", "count": 20, "resources": { "cpu": 96, "nvidia.com/gpu": 4 } },
            { "name": "poor", "count": 20, "resources": { "cpu": 24, "nvidia.com/gpu": 4 } },
        ],
        "workloads": ([&shared[..], &others[..]].concat()),
        "variants": [packing("BestFit"), packing("LeastFragmentation")],
    });
    let scenario = Scenario::new(&format!("{scenario:#}"))?;
    let [unshared, best_fit, least] = scenario
        .runs("--fill 130 --placements p.csv")?
        .map(|run| number(&run, "/resources/1/allocatedAtEnd"));
    ensure!(unshared < best_fit && best_fit < least && least <= 1.0, "{unshared}, {best_fit}, {least}");

    // By variant and node: the whole GPUs, and the requested share of each device.
    let mut nodes = std::collections::BTreeMap::<_, (usize, [f64; 4])>::new();
    let placements = scenario.file("p.csv")?;
    for line in placements.lines().skip(1).filter(|line| !line.starts_with("baseline")) {
        let [variant, _, _, pod, _, _, node, device, _] = line.split(',').collect::<Vec<_>>()[..] else {
            anyhow::bail!("{line}")
        };
        let (whole, devices) = nodes.entry((variant, node)).or_default();
        *whole += usize::from(pod.starts_with("whole"));
        if let Some((_, share, _)) = shares.iter().find(|(name, ..)| pod.starts_with(name)) {
            devices[device.parse::<usize>()?] += share;
        }
        let shared = devices.iter().filter(|share| **share > 0.0).count();
        ensure!(*whole + shared <= 4 && devices.iter().all(|share| *share < 1.001), "{line}");
    }
    ensure!(nodes.len() == 80);
    Ok(())
}

#[test]
fn node_load_reduces_overload_in_its_example() -> Result<()> {
    let text = fs::read_to_string(repository().join("docs/examples/scenarios/uneven-load.yaml"))?;
    let [baseline, node_load] = Scenario::new(&text.replace("duration: 2d", "duration: 12h"))?.runs("")?;
    ensure!(
        number(&node_load, "/overloaded") < number(&baseline, "/overloaded") * 0.8,
        "{baseline} {node_load}"
    );
    Ok(())
}

#[test]
fn the_rebalancer_refills_a_zone_that_returns_and_then_stops() -> Result<()> {
    let [_, outage, rebalanced] = Scenario::example("node-outage.yaml")?.runs("")?;
    ensure!(
        number(&rebalanced, "/overloaded") < number(&outage, "/overloaded") / 4.0,
        "{outage} {rebalanced}"
    );
    ensure!(
        (1.0..=number(&rebalanced, "/lostPods")).contains(&number(&rebalanced, "/moves")),
        "{rebalanced}"
    );
    Ok(())
}
