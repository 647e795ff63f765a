//! The batch queue in a cluster, with real containers here and with fake nodes in the submodules.

mod container;
mod kubelet;
mod objects;
mod progress;
mod requeues;
mod scenario;
mod seeded;
mod server;
mod workload;

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually, repository};

/// A gang of two pods. Without `time_limit`, it has the queue's.
fn job(name: &str, queue: &str, time_limit: &str) -> String {
    let annotations =
        if time_limit.is_empty() { String::new() } else { format!("orlop.dev/time-limit: {time_limit}") };
    format!(
        "apiVersion: batch/v1\nkind: Job\n\
         metadata: {{name: {name}, labels: {{orlop.dev/queue: {queue}}}, annotations: {{{annotations}}}}}\n\
         spec:\n  parallelism: 2\n  backoffLimit: 0\n  template:\n    spec:\n      restartPolicy: Never\n      \
         terminationGracePeriodSeconds: 0\n      containers:\n      \
         - {{name: c, image: busybox, imagePullPolicy: Never, command: [sh, -c, 'echo epoch 41; exec sleep 3600'], \
         resources: {{limits: {{example.com/gpu: 1}}}}}}\n"
    )
}

#[test]
fn gangs_take_turns_are_reclaimed_and_are_charged_across_a_crash() -> Result<()> {
    let mut c = Cluster::start()?;
    c.apply(&std::fs::read_to_string(repository().join("docs/examples/batch/queues.yaml"))?)?;
    let gpus =
        r#"{"status": {"capacity": {"example.com/gpu": "3"}, "allocatable": {"example.com/gpu": "3"}}}"#;
    c.kubectl(&["patch", "node", "node-1", "--subresource=status", "--type=merge", "-p", gpus])?;
    for (name, guaranteed) in [("guest", 0), ("owner", 2)] {
        c.apply(&format!(
            "apiVersion: orlop.dev/v1\nkind: BatchQueue\nmetadata: {{name: {name}}}\n\
             spec: {{parent: department, namespaces: [default], guaranteed: {{example.com/gpu: {guaranteed}}}}}\n"
        ))?;
    }
    let status = |c: &Cluster, job: &str, field: &str, wanted: &str| {
        let path = format!("{{.items[?(@.status.owner.name=='{job}')].status.{field}}}");
        c.wait_for(&["queuedjobs"], &path, wanted)
    };
    c.apply(&job("first", "guest", ""))?;
    c.wait_for(&["job", "first"], "{.status.ready}", "2")?;
    c.apply(&job("second", "guest", ""))?;
    c.apply(&job("typo", "gust", ""))?;
    status(&c, "second", "reason", "Reserved")?;
    status(&c, "typo", "reason", "UnknownQueue")?;
    let nodes = c.jsonpath(&["pods", "-l", "job-name in (second, typo)"], "{.items[*].spec.nodeName}")?;
    ensure!(nodes.trim().is_empty(), "a pod of a waiting gang is bound: {nodes}");
    c.orlop(&["queue", "hold", "second"])?;
    status(&c, "second", "phase", "Held")?;

    c.kill()?;
    c.restart()?;
    // The owner reclaims its GPUs, and is stopped at its time limit. The evicted Job does not fail, and runs again.
    let evicted = c.jsonpath(&["pods", "-l", "job-name=first"], "{.items[0].metadata.name}")?;
    c.apply(&job("reclaims", "owner", "3s"))?;
    c.wait_for(&["job", "reclaims"], "{.status.conditions[?(@.type=='Failed')].reason}", "DeadlineExceeded")?;
    status(&c, "reclaims", "outcome", "TimedOut")?;
    c.wait_for(&["job", "first"], "{.status.ready}/{.status.failed}", "2/")?;
    ensure!(!c.try_kubectl(&["get", "pod", &evicted])?.success);
    status(&c, "second", "phase", "Held")?;

    let seconds = eventually("the owner's usage", || {
        let record = "{.items[?(@.usage.queue=='owner')].usage";
        let is_final = c.jsonpath(&["queueusages"], &format!("{record}.allocated.pods}}"))?.is_empty();
        let hours = c.jsonpath(&["queueusages"], &format!("{record}.days[*].hours.example\\.com/gpu}}"))?;
        let hours: f64 = hours.split_whitespace().filter_map(|hours| hours.parse::<f64>().ok()).sum();
        Ok((is_final && hours > 0.0).then_some(hours * 3600.0))
    })?;
    ensure!(seconds >= 6.0, "two GPUs for 3 s were charged as {seconds} s");

    // The limit is lowered only after the output exists, so that a slow start cannot use it up.
    let output = || c.kubectl(&["logs", "-l", "job-name=first"]);
    let expected = "epoch 41\n".repeat(2);
    eventually("the output", || Ok((output()? == expected).then_some(())))?;
    c.kubectl(&["annotate", "--overwrite", "job", "first", "orlop.dev/time-limit=1s"])?;
    status(&c, "first", "outcome", "TimedOut")?;
    c.wait_for(&["pods", "-l", "job-name=first"], "{.items[*].status.phase}", "Failed Failed")?;
    ensure!(output()? == expected, "the output was lost at the time limit");

    c.kubectl(&["delete", "job", "first", "--cascade=foreground"])?;
    status(&c, "first", "outcome", "TimedOut")?;
    status(&c, "first", "nodes[*]", "node-1")?;
    Ok(())
}
