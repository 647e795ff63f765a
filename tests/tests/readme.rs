//! Runs the plugin commands and the controller of README.md.

use anyhow::{Context, Result, ensure};
use orlop_tests::author::{DevLoop, Project, configure, edit};
use orlop_tests::markdown::blocks;
use orlop_tests::{Cluster, eventually, repository, succeed};
use std::fs;
use std::path::Path;
use std::process::Command;

const PLUGIN: &str = "cheap-nodes";
/// The edit that causes a reload.
const BEFORE: &str = "didn't have";
const AFTER: &str = "lacked";

/// Returns the lines of the first block in `language` under a heading.
fn block(anchor: &str, language: &str) -> Result<Vec<String>> {
    let blocks = blocks(&fs::read_to_string(repository().join("README.md"))?);
    let block = blocks.into_iter().find(|block| block.anchor == anchor && block.language == language);
    Ok(block.with_context(|| format!("README.md#{anchor} has no {language} block"))?.lines)
}

#[test]
fn the_commands_take_a_scheduling_rule_from_its_template_into_a_cluster() -> Result<()> {
    let c = Cluster::dev(&[])?;
    c.kubectl(&["run", "earlier", "--image=none"])?;
    let mut directory = c.dir().to_owned();
    let mut output = String::new();

    for line in block("write-your-own-scheduling-rule", "sh")? {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| *word != "#").collect();
        match words[..] {
            ["cd", project] => directory.push(project),
            ["orlop", "dev", ..] => save_and_interrupt(&words[1..], &directory)?,
            _ => {
                if words.starts_with(&["orlop", "simulate"]) {
                    wait_for_history(&c)?;
                }
                let mut shell = c.command("bash");
                configure(&mut shell)?.args(["-c", &line]).current_dir(&directory);
                output += &succeed(&mut shell).with_context(|| c.log_tail())?;
            }
        }
    }

    println!("{output}");
    for wanted in ["1 passed, 0 failed", "on the recorded node", "decisions differ", "cheap-nodes is active"]
    {
        ensure!(output.contains(wanted), "the commands did not print `{wanted}`");
    }

    let rule = block("write-your-own-scheduling-rule", "rust")?.join("\n").replace(BEFORE, AFTER);
    ensure!(
        fs::read_to_string(directory.join("src/lib.rs"))?.contains(&rule),
        "the template has another rule"
    );

    // The template's rule now decides.
    let node = c.jsonpath(&["nodes"], "{.items[0].metadata.name}")?;
    c.kubectl(&["run", "picky", "--image=none", &format!("--annotations={PLUGIN}=3")])?;
    c.wait_for(&["pod", "picky"], "{.status.conditions[?(@.type=='PodScheduled')].status}", "False")?;
    c.kubectl(&["label", "node", &node, &format!("{PLUGIN}=5")])?;
    c.wait_for(&["pod", "picky"], "{.spec.nodeName}", &node)
}

/// The scheduler writes its history every ten seconds, so it has usually done so while the plugin was built.
fn wait_for_history(c: &Cluster) -> Result<()> {
    eventually("the pod to be in the history", || {
        let mut simulate = c.command("orlop");
        let replayed = succeed(configure(&mut simulate)?.args(["simulate", "--history", "1h"]));
        Ok(replayed.is_ok_and(|report| report.contains("1 job")).then_some(()))
    })
}

/// Runs `orlop ARGS` until a save has reloaded the plugin.
fn save_and_interrupt(args: &[&str], project: &Path) -> Result<()> {
    let mut dev = DevLoop::start_with(configure(Command::new("orlop").args(args).current_dir(project))?)?;
    edit(&project.join("src/lib.rs"), BEFORE, AFTER)?;
    dev.wait_for_revision(2)?;
    dev.interrupt()
}

#[test]
fn the_controller_gives_a_labelled_deployment_a_lasting_password() -> Result<()> {
    let project = Project::new("passwords", "controller", "python")?;
    fs::write(project.path("plugin.py"), block("write-a-controller", "python")?.join("\n"))?;
    survives_faults(&project)?;
    let mut dev = DevLoop::start(&project)?;

    dev.kubectl("create deployment plain --image=none")?;
    dev.kubectl("create deployment shop --image=none")?;
    dev.kubectl("label deployment shop password=true")?;
    let password = wait_for_key(&dev, "password")?;

    // The new key shows that the Deployment has been reconciled again.
    edit(&project.path("plugin.py"), r#""password": value"#, r#""password": value, "user": "admin""#)?;
    dev.wait_for_revision(2)?;
    wait_for_key(&dev, "user")?;
    ensure!(wait_for_key(&dev, "password")? == password, "the password has changed");

    let secrets = dev.kubectl("get secrets --output=name")?;
    ensure!(secrets == "secret/shop\n", "a Deployment without the label has a Secret:\n{secrets}");
    Ok(())
}

fn survives_faults(project: &Project) -> Result<()> {
    const TEST: &str = "requests: [{object: {apiVersion: apps/v1, kind: Deployment, \
                        metadata: {name: shop, namespace: a, labels: {password: 'true'}}}}]";
    fs::remove_dir_all(project.path("tests"))?;
    fs::create_dir(project.path("tests"))?;
    fs::write(project.path("tests/new.yaml"), TEST)?;

    let report = project.plugin(&["test", "--faults"])?;
    ensure!(report.contains("1 passed, 0 failed, 6 faults"), "{report}");
    Ok(())
}

fn wait_for_key(dev: &DevLoop, key: &str) -> Result<String> {
    eventually(&format!("the Secret to have the key {key}"), || {
        let value = dev.try_kubectl(&format!("get secret shop --output=jsonpath={{.data.{key}}}"))?.stdout;
        Ok((!value.is_empty()).then_some(value))
    })
    .with_context(|| dev.output())
}
