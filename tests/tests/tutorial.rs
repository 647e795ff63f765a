//! Runs each tutorial as a reader would: its commands in one shell, with their output compared to the documented one.

use anyhow::{Context, Result, ensure};
use orlop_tests::author::configure;
use orlop_tests::markdown::{Block, blocks, fits};
use orlop_tests::{Cluster, Machines, binary, capture, eventually, repository, succeed};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const DIRECTORY: &str = "docs/extending/tutorials";

/// Every tutorial has a test of its own below.
const TUTORIALS: [&str; 8] = [
    "follow-a-request",
    "schedule-several-pods",
    "ship-a-plugin",
    "write-a-controller",
    "write-a-planner",
    "write-a-policy",
    "write-a-rule",
    "your-first-plugin",
];

fn read(tutorial: &str) -> Result<Vec<Block>> {
    let file = repository().join(DIRECTORY).join(format!("{tutorial}.md"));
    let text = fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(blocks(&text))
}

fn names(directory: &Path) -> Result<BTreeSet<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// The objects that a tutorial must not leave behind. Objects that the cluster creates itself are excluded, because
/// they can appear late.
fn state(c: &Cluster) -> Result<BTreeSet<String>> {
    let objects = "pluginpolicies,namespaces,customresourcedefinitions,clusterroles,clusterrolebindings,pods,deployments,configmaps,services";
    let names = c.kubectl(&["get", objects, "-o", "name"])?;
    let mut state: BTreeSet<String> =
        names.lines().filter(|name| *name != "configmap/kube-root-ca.crt").map(str::to_owned).collect();
    let plugins: Value = serde_json::from_str(&c.kubectl(&["get", "plugins", "-o", "json"])?)?;
    for plugin in plugins["items"].as_array().context("a list of plugins")? {
        if plugin["spec"]["source"]["builtin"].is_null() {
            state.insert(format!("plugin/{}", plugin["metadata"]["name"]));
        }
    }
    Ok(state)
}

fn script(blocks: &[Block]) -> String {
    let mut script = String::from("exec 2>&1\n");
    for block in blocks.iter().filter(|b| b.language == "sh") {
        // The previous block may have opened a new shell.
        script.push_str("set -euo pipefail\n");
        script.push_str(&block.lines.join("\n"));
        script.push('\n');
    }
    script
}

fn compare(blocks: &[Block], seen: &str) -> Result<()> {
    let mut lines = seen.lines();
    for promise in blocks.iter().filter(|b| b.language == "text").flat_map(|b| &b.lines) {
        ensure!(
            lines.any(|line| fits(promise, line)),
            "`{promise}` is promised, but not seen (there, or after what was promised before) in\n{seen}"
        );
    }
    Ok(())
}

/// Runs a tutorial that starts its own clusters with `orlop dev`, and compares.
fn works(tutorial: &str) -> Result<()> {
    let blocks = read(tutorial)?;
    let place = tempfile::tempdir()?;

    // Bash does not read ahead in a pipe, so the shell of `orlop dev` takes over until `exit`, as in a terminal.
    fs::write(place.path().join("input"), script(&blocks))?;
    let mut shell = Command::new("bash");
    configure(&mut shell)?.args(["-c", "cat input | bash"]).current_dir(&place).env("TMPDIR", place.path());
    // Commands outside that shell must not find the developer's cluster.
    shell.env("KUBECONFIG", "/dev/null").env("KUBECACHEDIR", place.path().join(".kube"));
    let output = capture(&mut shell)?;

    println!("{}", output.stdout);
    ensure!(output.success, "the tutorial fails");
    compare(&blocks, &output.stdout)
}

/// Gives a shell the binary under test, and `place` as its working and temporary directory.
fn as_reader<'c>(shell: &'c mut Command, place: &Path) -> Result<&'c mut Command> {
    let binary = binary()?.canonicalize()?;
    let path = std::env::var("PATH").unwrap_or_default();
    let path = format!("{}:{path}", binary.parent().context("the binary has no directory")?.display());
    Ok(shell.current_dir(place).env("PATH", path).env("TMPDIR", place))
}

/// Runs a tutorial that needs a real node, and compares.
fn works_on(c: &Cluster, blocks: &[Block]) -> Result<()> {
    let before = state(c)?;
    let place = c.dir().join("reader");
    fs::create_dir(&place)?;
    let output = capture(as_reader(&mut c.command("bash"), &place)?.args(["-c", &script(blocks)]))?;
    let seen = &output.stdout;
    ensure!(output.success, "the tutorial fails:\n{seen}\n{}", c.log_tail());

    compare(blocks, seen)?;
    // The tutorial must have cleaned up.
    let after = state(c)?;
    let other: Vec<&String> = after.symmetric_difference(&before).collect();
    ensure!(other.is_empty(), "objects are left behind, or missing: {other:?}");
    ensure!(names(&place)?.is_empty(), "files are left behind: {:?}", names(&place)?);
    println!("{seen}");
    Ok(())
}

#[test]
fn a_first_plugin() -> Result<()> {
    works("your-first-plugin")
}

#[test]
fn a_rule() -> Result<()> {
    works("write-a-rule")
}

#[test]
fn several_pods() -> Result<()> {
    works("schedule-several-pods")
}

#[test]
fn a_controller() -> Result<()> {
    works("write-a-controller")
}

#[test]
fn a_planner() -> Result<()> {
    works("write-a-planner")
}

#[test]
fn a_policy() -> Result<()> {
    works("write-a-policy")
}

#[test]
fn a_policy_from_warnings_to_enforcement() -> Result<()> {
    works("../policies")
}

#[test]
fn a_request() -> Result<()> {
    let (blocks, mut m) = (read("follow-a-request")?, Machines::new(1, 2)?);
    m.bootstrap()?;
    m.join_worker(1, &m.token(&[])?)?;
    m.wait_ready(1)?;
    m.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    let mut reader = m.lan().command(2, "bash");
    reader.env("KUBECONFIG", m.data(0).join("admin.kubeconfig")).env("HOME", m.dir()).env("TMPDIR", m.dir());
    reader.env("ADDRESS", m.address(100).to_string()).env("EDGE", m.name(1)).env("FAR", m.name(0));
    compare(
        &blocks,
        &succeed(reader.args(["-c", &script(&blocks)])).with_context(|| m.log_tail(0) + &m.log_tail(1))?,
    )
}

/// Its `console` blocks need a GPU. Its `yaml` block needs a DRA driver to run, but not to be scheduled.
#[test]
fn a_queued_gpu_job() -> Result<()> {
    const MOCK_DRIVER: &str = "
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu.nvidia.com}, spec: {extendedResourceName: nvidia.com/gpu}}
---
{apiVersion: orlop.dev/v1, kind: BatchQueue, metadata: {name: gpu}, spec: {namespaces: [default]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: gpus}
spec:
  driver: gpu.nvidia.com
  allNodes: true
  pool: {name: mock, resourceSliceCount: 1}
  devices: [{name: small, capacity: {memory: {value: 16Gi}}}, {name: large, capacity: {memory: {value: 80Gi}}}]";
    let blocks = blocks(&fs::read_to_string(repository().join("docs/devices/tutorial.md"))?);
    let c = Cluster::start()?;
    works_on(&c, &blocks)?;

    let job = blocks.iter().find(|block| block.language == "yaml").context("no Job with a claim")?;
    let file = c.dir().join("claim.yaml");
    fs::write(&file, format!("{}\n---{MOCK_DRIVER}", job.lines.join("\n")))?;
    c.kubectl(&["apply", "-f", &file.to_string_lossy()])?;
    let fields = r"jsonpath={..results[*].device} {..status.allocated.nvidia\.com/gpu}";
    eventually("the large GPU to be allocated, and counted by the queue", || {
        Ok((c.kubectl(&["get", "resourceclaims,batchqueues", "-o", fields])? == "large 1").then_some(()))
    })
}

#[test]
fn shipping() -> Result<()> {
    works("ship-a-plugin")
}

#[test]
fn every_tutorial_is_tested_and_quotes_are_in_an_example() -> Result<()> {
    let there = names(&repository().join(DIRECTORY))?;
    let known: BTreeSet<String> = TUTORIALS.iter().map(|name| format!("{name}.md")).collect();
    ensure!(there == known, "in {DIRECTORY} there are {there:?}, tested are {known:?}");
    let mut sources = Vec::new();
    let examples = |group: &str| fs::read_dir(repository().join("plugins/examples").join(group));
    for example in examples("rust-raw")?.chain(examples("handlers")?) {
        let directory = example?.path();
        for part in [directory.clone(), directory.join("src"), directory.join("tests")] {
            for file in fs::read_dir(part).into_iter().flatten() {
                let file = file?.path();
                if file.is_file() {
                    sources.push(fs::read_to_string(file)?);
                }
            }
        }
    }
    let mut pages: Vec<PathBuf> =
        TUTORIALS.iter().map(|t| PathBuf::from(format!("{DIRECTORY}/{t}.md"))).collect();
    pages.extend(["docs/extending/plugins.md".into(), "docs/extending/planners.md".into()]);
    for page in pages {
        let blocks = blocks(&fs::read_to_string(repository().join(&page))?);
        for quote in blocks.iter().filter(|b| ["rust", "json", "yaml"].contains(&b.language.as_str())) {
            let found = sources.iter().any(|source| quote.is_in(source));
            ensure!(found, "{} quotes what no example says:\n{}", page.display(), quote.lines.join("\n"));
        }
    }
    Ok(())
}
