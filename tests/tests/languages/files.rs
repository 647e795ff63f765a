//! A single source file in place of a module or a project.

use anyhow::{Context, Result, ensure};
use orlop_tests::author::{DevLoop, configure, edit};
use orlop_tests::{Output, capture, eventually, succeed};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// Has a byte order mark, CRLF and a trailing space, none of which may keep YAML from showing its lines.
const RULE: &str = "\u{feff}from orlop import Plugin, kinds\r
from words import REASON \r
\r
plugin = Plugin()\r
\r
@plugin.validate(kinds.Pod)\r
def check(pod, ctx):\r
    ctx.deny(REASON)\r
";
const RULE_TEST: &str =
    "requests: [{operation: CREATE, resource: pods, object: {metadata: {name: web, namespace: a}}}]";

const SCHEDULER: &str = "from orlop import Plugin

plugin = Plugin()

@plugin.score()
def level(pod, node, ctx):
    return len(node.name)
";
const SCHEDULER_TEST: &str = "{nodes: [{metadata: {name: a}}], pods: [{metadata: {name: p}}]}";

/// A directory with two plugins, and with files that belong to neither.
struct Directory(TempDir);

impl Directory {
    fn new() -> Result<Self> {
        let directory = Self(tempfile::tempdir()?);
        for (name, text) in [
            ("My_Rule.py", RULE),
            ("words.py", "REASON = 'first'\n"),
            ("tests/My_Rule/pods.yaml", RULE_TEST),
            ("levels.py", SCHEDULER),
            ("tests/levels/nodes.yaml", SCHEDULER_TEST),
            ("private.py", "TOKEN = 'unrelated'\n"),
            ("config.yaml", "unrelated: true\n"),
        ] {
            let path = directory.path(name);
            fs::create_dir_all(path.parent().context("no parent")?)?;
            fs::write(path, text)?;
        }
        Ok(directory)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn orlop(&self, line: &str) -> Result<Command> {
        let mut command = Command::new("orlop");
        configure(&mut command)?.args(line.split(' ')).current_dir(&self.0).env("KUBECONFIG", "/dev/null");
        Ok(command)
    }

    fn succeed(&self, line: &str) -> Result<String> {
        succeed(&mut self.orlop(line)?)
    }

    fn fail(&self, line: &str, wanted: &str) -> Result<()> {
        let Output { success, stdout, stderr, .. } = capture(&mut self.orlop(line)?)?;
        ensure!(!success && stdout.is_empty() && stderr.contains(wanted), "{line}: {stdout}{stderr}");
        Ok(())
    }
}

fn wait_for_denial(dev: &DevLoop, reason: &str) -> Result<()> {
    eventually(&format!("the denial `{reason}`"), || {
        Ok(dev.try_kubectl("run web --image=none --dry-run=server")?.stderr.contains(reason).then_some(()))
    })
    .with_context(|| dev.output())
}

#[test]
fn commands_without_a_cluster_take_a_file() -> Result<()> {
    let directory = Directory::new()?;
    directory.succeed("plugin test My_Rule.py --update")?;
    ensure!(fs::read_to_string(directory.path("tests/My_Rule/pods.expected.json"))?.contains("first"));
    ensure!(directory.succeed("plugin test My_Rule.py")?.contains("1 passed"));
    ensure!(directory.succeed("plugin diff levels.py levels.py")?.contains(" 0 differ"));

    fs::write(
        directory.path("scenario.yaml"),
        "{duration: 1h, nodes: [{name: a, count: 2, resources: {cpu: 4, memory: 8Gi}}],
          workloads: [{name: w, interval: {mean: 20m}, requests: {cpu: 1}, runTime: 1m}]}",
    )?;
    ensure!(directory.succeed("simulate scenario.yaml --plugin levels.py")?.contains("levels"));

    let yaml = directory.succeed("plugin apply My_Rule.py --audit --grant --dry-run -o yaml")?;
    ensure!(yaml.contains("  name: my-rule\n") && yaml.contains("\n          plugin = Plugin()\n"), "{yaml}");
    ensure!(yaml.contains("  grants:\n"), "{yaml}");
    ensure!(yaml.len() < 10_000 && !yaml.contains("unrelated") && !yaml.contains("null"), "{yaml}");
    ensure!(!directory.path("target").exists());

    fs::write(directory.path("rule.yaml"), &yaml)?;
    ensure!(directory.succeed("plugin rbac -f rule.yaml --host-user orlop")?.contains("my-rule"));

    directory.succeed("plugin build My_Rule.py")?;
    ensure!(
        directory.succeed("plugin apply target/orlop/my-rule.wasm --audit --grant --dry-run -o yaml")?
            == yaml
    );

    fs::copy(directory.path("levels.py"), directory.path("node_affinity.py"))?;
    ensure!(directory.succeed("plugin inspect node_affinity.py")?.contains("custom-node-affinity"));

    directory.fail("plugin test .", "several plugins: My_Rule.py, levels.py, node_affinity.py")?;
    directory.fail("plugin apply levels.py -o yaml", "requires --dry-run")?;
    fs::write(directory.path("words.py"), "\n\nREASON = missing\n")?;
    directory.fail("plugin apply My_Rule.py --dry-run", "words.py:3")
}

#[test]
fn tests_that_never_violate_a_rego_policy_pass_with_a_warning() -> Result<()> {
    let directory = Directory::new()?;
    fs::create_dir(directory.path("tests/names"))?;
    let requests = RULE_TEST.replace("{metadata", "{apiVersion: v1, kind: Pod, metadata");
    fs::write(directory.path("tests/names/pods.yaml"), requests)?;

    for (action, path, warns) in [
        ("deny", "object.metadata.name", false),
        ("warn", "object.metadata.name", false),
        ("deny", "metadata.name", true),
    ] {
        let policy = format!(
            r#"# METADATA
# custom: {{enforcement: {action}, matchers: {{kinds: [{{apiGroups: [""], kinds: [Pod]}}]}}}}
package names
violation contains {{"msg": "no"}} if {{ review := input.review; review.{path} == "web" }}
"#
        );
        fs::write(directory.path("names.rego"), policy)?;

        let output = capture(&mut directory.orlop("plugin test names.rego --update")?)?;
        ensure!(
            output.success && output.stderr.contains("no test made") == warns,
            "{action} {path}: {output:?}"
        );
    }
    Ok(())
}

#[test]
fn a_file_is_reloaded_applied_and_shadowed() -> Result<()> {
    let directory = Directory::new()?;
    let dev = DevLoop::start_with(&mut directory.orlop("dev --plugin My_Rule.py")?)?;
    let plugin = |line: &str| succeed(directory.orlop(line)?.env("KUBECONFIG", dev.kubeconfig()));
    wait_for_denial(&dev, "first")?;

    edit(&directory.path("words.py"), "first", "second")?;
    wait_for_denial(&dev, "second")?;

    // The fix of a failed build is in a file that no module has had.
    fs::write(directory.path("other.py"), "REASON = (")?;
    edit(&directory.path("My_Rule.py"), "from words", "from other")?;
    eventually("the error", || Ok(dev.output().contains("other.py:1").then_some(())))
        .with_context(|| dev.output())?;
    edit(&directory.path("other.py"), "(", "'third'")?;
    wait_for_denial(&dev, "third")?;
    ensure!(!directory.path("target").exists());

    // From source files to a module and back. The cluster keeps its interpreter.
    plugin("plugin build levels.py")?;
    plugin(&format!("plugin apply levels.py --at {}", directory.path("target/orlop/levels.wasm").display()))?;
    let applied = plugin("plugin apply levels.py --grant")?;
    ensure!(applied.contains("levels is active") && !applied.contains("uploaded"), "{applied}");
    ensure!(
        dev.kubectl("get plugin levels -o jsonpath={.spec.digest}{.spec.source.program.main}")?
            == "levels.py"
    );

    edit(&directory.path("levels.py"), "len(node.name)", "1")?;
    ensure!(plugin("plugin apply levels.py --shadow")?.contains("stage Shadow"));

    fs::write(
        directory.path("copy.yaml"),
        plugin("plugin apply levels.py --name copy --grant --dry-run")?.replace("\"levels\"", "\"copy\""),
    )?;
    dev.kubectl(&format!("apply --filename={}", directory.path("copy.yaml").display()))?;
    dev.kubectl("wait plugin/copy --for=jsonpath={.status.state}=Active --timeout=120s")?;
    dev.interrupt()
}
