//! A plugin author's workflow on the real binary: new, build, test, bench, apply, record, replay, diff, history,
//! rollback, logs.

use anyhow::{Context, Result, ensure};
use orlop_tests::author::{configure, edit};
use orlop_tests::{Cluster, Output, Running, binary, capture, eventually, succeed};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// An author's shell environment.
struct Author<'c> {
    cluster: Option<&'c Cluster>,
    directory: PathBuf,
}

impl Author<'_> {
    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let binary = binary()?.canonicalize()?;
        let mut command = match self.cluster {
            Some(cluster) => cluster.command(&binary),
            None => Command::new(&binary),
        };
        configure(&mut command)?.args(arguments).current_dir(&self.directory);
        Ok(command)
    }

    fn plugin(&self, arguments: &[&str]) -> Result<Output> {
        let mut all = vec!["plugin"];
        all.extend_from_slice(arguments);
        capture(&mut self.command(&all)?)
    }

    /// Runs a command that must succeed, and returns its output.
    fn works(&self, arguments: &[&str]) -> Result<String> {
        let out = self.plugin(arguments)?;
        let log = self.cluster.map(Cluster::log_tail).unwrap_or_default();
        ensure!(
            out.success,
            "`orlop plugin {}` failed:\n{}{}\n{log}",
            arguments.join(" "),
            out.stdout,
            out.stderr
        );
        Ok(out.stdout)
    }

    /// Runs a command that must fail, and returns all its output.
    fn fails(&self, arguments: &[&str]) -> Result<String> {
        let out = self.plugin(arguments)?;
        ensure!(!out.success, "`orlop plugin {}` went well:\n{}", arguments.join(" "), out.stdout);
        Ok(out.stdout + &out.stderr)
    }

    fn edit(&self, file: &str, from: &str, to: &str) -> Result<()> {
        edit(&self.directory.join(file), from, to)
    }
}

fn says(text: &str, wanted: &str) -> Result<()> {
    ensure!(text.contains(wanted), "`{wanted}` is not in\n{text}");
    Ok(())
}

#[test]
fn every_rust_template_builds_and_passes_its_tests_unchanged() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let author = Author { cluster: None, directory: directory.path().to_owned() };
    let refused = author.fails(&["new", "a", "--kind", "scheduler", "--lang", "cobol"])?;
    says(&refused, "no template for a scheduler plugin in `cobol`; available templates: ")?;
    says(&refused, "rust (admission, cloud, controller, planner, scheduler)")?;
    for kind in ["scheduler", "controller", "admission"] {
        let name = format!("my-{kind}");
        let made = author.works(&["new", &name, "--kind", kind, "--raw"])?;
        says(&made, "manifest.json")?;
        says(&author.works(&["build", &name])?, &format!("{name}.wasm"))?;
        says(&author.works(&["test", &name])?, "1 passed, 0 failed")?;
        if kind == "controller" {
            author.works(&["test", &name, "--faults"])?;
        }
        let figures = author.works(&["bench", &name, "--nodes", "300"])?;
        says(&figures, "NS/UNIT")?;
        let hook = if kind == "scheduler" {
            "filter"
        } else if kind == "controller" {
            "reconcile"
        } else {
            "mutate"
        };
        says(&figures, hook)?;
        // The author's own tests, natively.
        let mut cargo = Command::new("cargo");
        succeed(
            configure(&mut cargo)?
                .args(["test", "--lib", "--quiet"])
                .current_dir(directory.path().join(&name)),
        )?;
    }
    author.works(&["new", "far-cloud", "--kind", "cloud"])?;
    // The missing module is built first.
    says(&author.works(&["test", "far-cloud"])?, "1 passed, 0 failed")?;
    says(&author.fails(&["bench", "far-cloud"])?, "cloud plugins cannot be benchmarked")?;
    Ok(())
}

fn pod(name: &str, level: u32) -> String {
    format!(
        "{{\"apiVersion\": \"v1\", \"kind\": \"Pod\", \"metadata\": {{\"name\": \"{name}\", \"annotations\": {{\"disk-tier\": \"{level}\"}}}},
          \"spec\": {{\"terminationGracePeriodSeconds\": 0, \"containers\": [{{\"name\": \"c\", \"image\": \"docker.io/library/busybox:latest\",
          \"imagePullPolicy\": \"IfNotPresent\", \"command\": [\"sleep\", \"3600\"]}}]}}}}"
    )
}

/// Enables the plugin in the default profile.
fn enable(c: &Cluster, plugin: &str) -> Result<()> {
    let file = c.dir().join("policies/scheduler.yaml");
    let text = fs::read_to_string(&file)?;
    let head = "schedulerName: default-scheduler\n";
    let enabled =
        format!("{head}    plugins:\n      multiPoint:\n        enabled:\n          - name: {plugin}\n");
    ensure!(text.contains(head), "{text}");
    fs::write(&file, text.replace(head, &enabled))?;
    eventually("the profile with the plugin", || {
        let log = fs::read_to_string(c.dir().join("orlop.log"))?;
        let found = log.lines().any(|l| l.contains("scheduler profiles installed") && l.contains(plugin));
        Ok(found.then_some(()))
    })
}

#[test]
fn an_author_goes_from_an_empty_directory_to_a_rollback_in_a_cluster() -> Result<()> {
    let c = Cluster::dev(&["--nodes", "1"])?;
    let home = c.dir().join("author");
    fs::create_dir(&home)?;
    let start = Author { cluster: Some(&c), directory: home.clone() };
    start.works(&["new", "disk-tier", "--kind", "scheduler", "--raw"])?;
    let author = Author { cluster: Some(&c), directory: home.join("disk-tier") };
    author.works(&["build"])?;
    author.works(&["test"])?;
    let module = "target/orlop/disk-tier.wasm";

    // A wrong expectation is reported, with the right exit code.
    author.edit("tests/levels.expected.json", "\"high\": 80", "\"high\": 79")?;
    let shown = author.fails(&["test"])?;
    says(&shown, "\"high\": 79")?;
    says(&shown, "\"high\": 80")?;
    says(&author.works(&["test", "--update"])?, "updated")?;
    author.works(&["test"])?;

    // An invalid configuration becomes the expected result only on request.
    let expected = author.directory.join("tests/typo.expected.json");
    fs::write(author.directory.join("tests/typo.yaml"), "config: {levle: 3}")?;
    says(&author.fails(&["test", "--update"])?, "the plugin did not start: spec.config")?;
    ensure!(!expected.exists(), "the failure was saved");
    author.works(&["test", "--update", "--accept-failures"])?;
    says(&author.works(&["test"])?, "typo (expects that the plugin does not start)")?;
    fs::remove_file(expected)?;
    fs::remove_file(author.directory.join("tests/typo.yaml"))?;

    // Fuel and memory are exact, and a regression fails.
    author.works(&["bench", "--nodes", "400", "--save", "bench.json"])?;
    let again = author.works(&[
        "bench",
        "--nodes",
        "400",
        "--against",
        "bench.json",
        "--tolerance",
        "0.1",
        "--time-tolerance",
        "100000",
    ])?;
    says(&again, "no regressions")?;
    let text = fs::read_to_string(author.directory.join("bench.json"))?;
    let mut saved: serde_json::Value = serde_json::from_str(&text)?;
    let against = ["bench", "--nodes", "400", "--against", "bench.json", "--time-tolerance", "100000"];
    saved["hooks"]["filter"]["fuel"] = 1.into();
    saved["hooks"]["permit"] = saved["hooks"]["filter"].clone();
    fs::write(author.directory.join("bench.json"), saved.to_string())?;
    let worse = author.fails(&against)?;
    says(&worse, "WORSE    filter: fuel")?;
    says(&worse, "GONE     permit")?;
    saved["plugin"] = "Another".into();
    fs::write(author.directory.join("bench.json"), saved.to_string())?;
    says(&author.fails(&against)?, "the saved results are for the plugin Another, not DiskTier")?;

    // Install it, and record its calls.
    says(&author.works(&["apply", module])?, "plugin.orlop.dev/disk-tier is active")?;
    enable(&c, "DiskTier")?;
    let node = c.kubectl(&["get", "nodes", "-o", "name"])?;
    c.kubectl(&["label", node.trim(), "disk-tier=5"])?;
    let record = ["plugin", "record", "disk-tier", "--seconds", "120", "--calls", "6", "-o", "tape.jsonl.gz"];
    let mut recording = author.command(&record)?;
    let mut recording = Running(recording.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?);
    eventually("the plugin to be opened for the recording", || {
        Ok(author.directory.join("tape.jsonl.gz").is_file().then_some(()))
    })?;
    c.apply(&pod("modest", 5))?;
    c.apply(&pod("greedy", 50))?;
    c.wait_for(&["pod", "modest"], "{.status.conditions[?(@.type=='PodScheduled')].status}", "True")?;
    c.wait_for(&["pod", "greedy"], "{.status.conditions[?(@.type=='PodScheduled')].status}", "False")?;
    let ended = eventually("the recording to end", || Ok(recording.0.try_wait()?))?;
    ensure!(ended.success(), "the recording failed: {ended}");
    let replayed = author.works(&["replay", "tape.jsonl.gz", module])?;
    says(&replayed, "6 calls, 0 with a different response")?;
    ensure!(author.works(&["replay", "tape.jsonl.gz", module])? == replayed, "a replay is deterministic");

    // The next version decides differently, and `diff` shows that before it is installed.
    fs::copy(author.directory.join(module), author.directory.join("old.wasm"))?;
    author.edit("src/lib.rs", "level >= *wanted", "level > *wanted")?;
    author.edit(
        "src/lib.rs",
        "Ok(Preparation::Ask(wanted))",
        "orlop_sdk::log::write(orlop_sdk::log::Level::Info, \"a pod asks for a disk\");\n        Ok(Preparation::Ask(wanted))",
    )?;
    author.works(&["build"])?;
    let differs = author.fails(&["diff", "old.wasm", module, "--recording", "tape.jsonl.gz"])?;
    says(&differs, "nodes that do not fit any more: 1")?;
    says(&author.works(&["diff", "old.wasm", module])?, "0 differ")?;
    says(&author.works(&["diff", "old.wasm", "old.wasm", "--recording", "tape.jsonl.gz"])?, "0 differ")?;
    says(&author.fails(&["replay", "tape.jsonl.gz", module])?, "use `orlop plugin diff` for details")?;

    in_the_cluster(&c, &author, module)
}

/// Installs a second revision, reads its log, and rolls back.
fn in_the_cluster(c: &Cluster, author: &Author<'_>, module: &str) -> Result<()> {
    author.works(&["apply", module])?;
    c.apply(&pod("another", 6))?;
    eventually("the plugin's own words", || {
        let log = author.works(&["logs", "disk-tier"])?;
        Ok((log.contains("INFO  a pod asks for a disk") && log.contains("EVENT Normal")).then_some(()))
    })?;
    let history = author.works(&["history", "disk-tier"])?;
    ensure!(active(&history) == Some(2), "two revisions, the second active:\n{history}");
    let back = author.works(&["rollback", "disk-tier"])?;
    says(&back, "revision 1 is active")?;
    let history = author.works(&["history", "disk-tier"])?;
    ensure!(active(&history) == Some(1), "the first is active again:\n{history}");
    says(&author.works(&["rollback", "disk-tier"])?, "is disabled, because it has no earlier revision")?;
    says(&author.fails(&["rollback", "disk-tier", "--to", "7"])?, "has no revision 7")?;
    author.works(&["rollback", "disk-tier", "--undo"])?;
    eventually("the second revision again", || {
        Ok((active(&author.works(&["history", "disk-tier"])?) == Some(2)).then_some(()))
    })?;
    says(&author.fails(&["history", "nobody"])?, "plugin.orlop.dev/nobody does not exist")?;
    says(&author.fails(&["logs", "nobody"])?, "nobody")?;
    list_and_delete(c, author)?;
    let tape = author.directory.join("tape.jsonl.gz");
    fs::write(&tape, "no tape")?;
    says(&author.fails(&["replay", &path(&tape)?, module])?, "is not a recording")
}

fn list_and_delete(c: &Cluster, author: &Author<'_>) -> Result<()> {
    let table = author.works(&["list"])?;
    ensure!(table.lines().nth(1).is_some_and(|line| line.starts_with("disk-tier ")), "{table}");
    let text = author.works(&["list", "--custom", "-o", "json"])?;
    let listed: serde_json::Value = serde_json::from_str(&text)?;
    ensure!(listed["items"][0]["status"]["plugin"] == "DiskTier" && listed["items"][1].is_null(), "{text}");
    ensure!(!text.contains("orlop.dev/module"), "the module is printed");

    author.works(&["enable", "disk-tier", "--profile", "batch"])?;
    says(&author.fails(&["delete", "node-name"])?, "is built in")?;
    says(&author.works(&["delete", "disk-tier"])?, "removed from the profile batch")?;
    let profile = c.kubectl(&["get", "schedulerprofile", "batch", "-o", "jsonpath={.spec}"])?;
    ensure!(!profile.contains("DiskTier"), "{profile}");
    says(&author.fails(&["delete", "disk-tier"])?, "does not exist")
}

fn path(path: &Path) -> Result<String> {
    Ok(path.to_str().context("the path is no UTF-8")?.to_owned())
}

/// The number of the active revision in what `history` prints.
fn active(history: &str) -> Option<u32> {
    let line = history.lines().find(|l| l.split_whitespace().nth(1) == Some("*"))?;
    line.split_whitespace().next()?.parse().ok()
}
