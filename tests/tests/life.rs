//! Day-two operations: keys, backups and the supervisor.

mod backups;
mod bucket;
mod keys;
mod supervisor;

use anyhow::{Result, ensure};
use orlop_tests::{Machines, Output, capture};
use std::path::Path;

/// A pod on a node, which runs until it is removed.
fn sleeper(machines: &Machines, node: u8) -> Result<()> {
    let name = machines.name(node);
    let pod = format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: sleeper}}, spec: {{nodeName: {name}, terminationGracePeriodSeconds: 0, \
         containers: [{{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '3600']}}]}}}}"
    );
    machines.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    machines.apply(0, &pod)?;
    machines.wait_for(0, &["pod", "sleeper"], "{.status.phase}", "Running")
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn passed(out: Output) -> Result<String> {
    ensure!(out.success, "{}{}", out.stdout, out.stderr);
    Ok(out.stdout)
}

fn refused(out: Output, why: &str) -> Result<()> {
    ensure!(!out.success && out.stderr.contains(why), "no `{why}` in: {}{}", out.stdout, out.stderr);
    Ok(())
}

/// `orlop LINE` on a machine, which must succeed.
fn orlop(machines: &Machines, at: u8, line: &str) -> Result<String> {
    passed(machines.orlop(at, &words(line))?)
        .map_err(|error| error.context(format!("orlop {line}\n{}", machines.log_tail(at))))
}

/// Runs kubectl with a copied kubeconfig.
fn kubectl_with(machines: &Machines, kubeconfig: &Path, line: &str) -> Result<Output> {
    capture(machines.kubectl_command(0).env("KUBECONFIG", kubeconfig).args(words(line)))
}
