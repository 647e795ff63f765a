//! Runs the plugin commands and the controller of README.md.

use anyhow::{Context, Result, ensure};
use orlop_tests::author::{DevLoop, configure, edit, plugin_cache};
use orlop_tests::markdown::blocks;
use orlop_tests::{Cluster, eventually, repository, succeed};
use std::fs;
use std::path::Path;
use std::process::Command;

const RULE: &str = "write-your-own-scheduling-rule";
const RULE_TEST: &str =
    "{nodes: [{metadata: {name: a}}], pods: [{metadata: {name: b, labels: {disk: ssd}}}]}";
/// The edit that causes a reload.
const BEFORE: &str = "didn't have";
const AFTER: &str = "lacked";

/// Returns the lines of the first block in `language` under a heading.
fn block(anchor: &str, language: &str) -> Result<Vec<String>> {
    let blocks = blocks(&fs::read_to_string(repository().join("README.md"))?);
    let block = blocks.into_iter().find(|block| block.anchor == anchor && block.language == language);
    Ok(block.with_context(|| format!("README.md#{anchor} has no {language} block"))?.lines)
}

/// Writes the Python block under a heading to `NAME.py`, with one golden test.
fn write_plugin(directory: &Path, name: &str, anchor: &str, test: &str) -> Result<()> {
    let tests = directory.join("tests").join(name);
    fs::create_dir_all(&tests)?;
    fs::write(tests.join("first.yaml"), test)?;
    Ok(fs::write(directory.join(format!("{name}.py")), block(anchor, "python")?.join("\n") + "\n")?)
}

fn orlop(directory: &Path, args: &[&str]) -> Result<Command> {
    let mut command = Command::new("orlop");
    configure(&mut command)?.args(args).current_dir(directory);
    Ok(command)
}

#[test]
fn the_commands_take_a_scheduling_rule_from_its_file_into_a_cluster() -> Result<()> {
    let place = tempfile::tempdir()?;
    let directory = place.path();
    write_plugin(directory, "rule", RULE, RULE_TEST)?;
    succeed(&mut orlop(directory, &["plugin", "test", "rule.py", "--update"])?)?;

    let c = Cluster::dev(&["--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
    c.kubectl(&["run", "earlier", "--image=none"])?;
    let mut output = String::new();
    for line in [block("install-a-plugin", "sh")?, block(RULE, "sh")?].concat() {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| *word != "#").collect();
        if words.starts_with(&["orlop", "dev"]) {
            save_and_interrupt(&words[1..], directory)?;
            continue;
        }
        if words.starts_with(&["orlop", "simulate"]) {
            wait_for_history(&c)?;
        }

        let mut shell = c.command("bash");
        configure(&mut shell)?.args(["-c", &line]).current_dir(directory);
        output += &succeed(&mut shell).with_context(|| c.log_tail())?;
    }

    println!("{output}");
    let results =
        ["no-latest is active", "1 passed", "on the recorded node", "decisions differ", "rule is active"];
    for wanted in results {
        ensure!(output.contains(wanted), "the commands did not print `{wanted}`");
    }

    let object = fs::read_to_string(directory.join("rule.yaml"))?;
    ensure!(object.contains("def has_disk(") && object.len() < 10_000, "{object}");
    c.apply(&object)?;

    // The rule now decides.
    let node = c.jsonpath(&["nodes"], "{.items[0].metadata.name}")?;
    c.kubectl(&["run", "picky", "--image=none:1", "--labels=disk=ssd"])?;
    c.wait_for(&["pod", "picky"], "{.status.conditions[?(@.type=='PodScheduled')].status}", "False")?;
    c.kubectl(&["label", "node", &node, "disk=ssd"])?;
    c.wait_for(&["pod", "picky"], "{.spec.nodeName}", &node)
}

/// The scheduler writes its history every ten seconds.
fn wait_for_history(c: &Cluster) -> Result<()> {
    eventually("the pod to be in the history", || {
        let mut simulate = c.command("orlop");
        let replayed = succeed(configure(&mut simulate)?.args(["simulate", "--history", "1h"]));
        Ok(replayed.is_ok_and(|report| report.contains("1 job")).then_some(()))
    })
}

/// Runs `orlop ARGS` until a save has reloaded the rule, and reverts the edit.
fn save_and_interrupt(args: &[&str], directory: &Path) -> Result<()> {
    let rule = directory.join("rule.py");
    let mut dev = DevLoop::start_with(&mut orlop(directory, args)?)?;
    edit(&rule, BEFORE, AFTER)?;
    dev.wait_for_revision(2)?;
    dev.interrupt()?;
    edit(&rule, AFTER, BEFORE)
}

#[test]
fn the_controller_gives_a_labelled_deployment_a_lasting_password() -> Result<()> {
    const TEST: &str = "requests: [{object: {apiVersion: apps/v1, kind: Deployment, \
                        metadata: {name: shop, namespace: a, labels: {password: 'true'}}}}]";
    let place = tempfile::tempdir()?;
    let directory = place.path();
    write_plugin(directory, "passwords", "write-a-controller", TEST)?;

    let report = succeed(&mut orlop(directory, &["plugin", "test", "--faults", "passwords.py"])?)?;
    ensure!(report.contains("1 passed, 0 failed, 6 faults"), "{report}");

    let mut dev = DevLoop::start_with(&mut orlop(directory, &["dev", "--plugin", "passwords.py"])?)?;
    dev.kubectl("create deployment plain --image=none")?;
    dev.kubectl("create deployment shop --image=none")?;
    dev.kubectl("label deployment shop password=true")?;
    let password = wait_for_key(&dev, "password")?;

    // The new key shows that the Deployment has been reconciled again.
    edit(&directory.join("passwords.py"), r#""password": value"#, r#""password": value, "user": "admin""#)?;
    dev.wait_for_revision(2)?;
    wait_for_key(&dev, "user")?;
    ensure!(wait_for_key(&dev, "password")? == password, "the password has changed");

    let secrets = dev.kubectl("get secrets --output=name")?;
    ensure!(secrets == "secret/shop\n", "a Deployment without the label has a Secret:\n{secrets}");
    Ok(())
}

fn wait_for_key(dev: &DevLoop, key: &str) -> Result<String> {
    eventually(&format!("the Secret to have the key {key}"), || {
        let value = dev.try_kubectl(&format!("get secret shop --output=jsonpath={{.data.{key}}}"))?.stdout;
        Ok((!value.is_empty()).then_some(value))
    })
    .with_context(|| dev.output())
}
