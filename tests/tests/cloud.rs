//! Cloud plugins on the real binary, against mock providers whose instances are network namespaces with real agents.

mod hetzner;
mod hetzner_api;
mod https;
mod plain;
mod revisions;

use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, TIMEOUT, eventually, within};

/// Words of a command line.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn kubectl(machines: &Machines, line: &str) -> Result<String> {
    machines.kubectl(0, &words(line))
}

/// Waits until kubectl prints something with `wanted` in it.
fn says(machines: &Machines, line: &str, wanted: &str) -> Result<()> {
    let mut last = String::new();
    let probe = || {
        last = machines.try_kubectl(0, &words(line))?.stdout;
        Ok(last.contains(wanted).then_some(()))
    };
    eventually(&format!("`kubectl {line}` to say `{wanted}`"), probe)
        .with_context(|| format!("it said:\n{last}\n{}", machines.log_tail(0)))
}

/// Waits until a field of an object has the wanted value. On a timeout, reports the Events.
fn becomes(machines: &Machines, object: &str, path: &str, wanted: &str) -> Result<()> {
    let (format, mut last) = (format!("jsonpath={path}"), String::new());
    let probe = || {
        last = machines.try_kubectl(0, &["get", object, "-o", &format])?.stdout;
        Ok((last == wanted).then_some(()))
    };
    within(2 * TIMEOUT, &format!("{object} {path} to be `{wanted}`"), probe).with_context(|| {
        format!(
            "it was `{last}`\n{}",
            kubectl(machines, "get instances,nodes,pods,events").unwrap_or_default()
        )
    })
}

/// Waits until a list is empty.
fn none_left(machines: &Machines, what: &str) -> Result<()> {
    let probe = || Ok(kubectl(machines, &format!("get {what} -o name"))?.is_empty().then_some(()));
    eventually(&format!("no {what}"), probe).with_context(|| {
        format!(
            "{}\n{}",
            kubectl(machines, &format!("describe {what}")).unwrap_or_default(),
            machines.log_tail(0)
        )
    })
}

/// The first NodeGroup installs the autoscaler. This shortens its scan interval.
fn hurry_autoscaler(machines: &Machines) -> Result<()> {
    becomes(machines, "plugin/cluster-autoscaler", "{.status.state}", "Active")?;
    let patch =
        r#"patch plugin cluster-autoscaler --type merge -p {"spec":{"config":{"scanIntervalSeconds":1}}}"#;
    kubectl(machines, patch).map(drop)
}

fn is_refused(machines: &Machines, manifest: &str, why: &[&str]) -> Result<()> {
    let file = machines.dir().join("refused.yaml");
    std::fs::write(&file, manifest)?;
    let out = machines.try_kubectl(0, &["apply", "-f", &file.to_string_lossy()])?;
    ensure!(!out.success && why.iter().all(|why| out.stderr.contains(why)), "{}{}", out.stdout, out.stderr);
    Ok(())
}
