//! `orlop doctor --probe` and `--pod-mtu`.

use super::{finding_lines, finds, is_well, sh};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Driver, Machines, Output, Running, binary, eventually, succeed};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const PROBE: [&str; 3] = ["doctor", "--probe", "--json"];

/// Returns the lines of the probe's own findings.
fn findings(output: &Output) -> Result<Vec<String>> {
    let lines = finding_lines(output.stdout.as_bytes()).with_context(|| format!("{output:?}"))?;
    Ok(lines.lines().filter(|line| line.starts_with("probe-")).map(str::to_owned).collect())
}

#[test]
fn the_probe_finds_a_narrow_path_and_pod_mtu_fixes_it() -> Result<()> {
    let mut m = Machines::new(1, 1)?;
    let flags = "--network=wireguard --dedicated --cluster-cidr=10.244.0.0/16,fd00:244::/56 \
                 --service-cidr=10.96.0.0/16,fd00:96::/112";
    m.bootstrap_args = flags.split(' ').map(str::to_owned).collect();
    m.bootstrap()?;
    m.join_worker(1, &m.token(&[])?)?;
    m.wait_ready(1)?;
    is_well(&m, 0)?;

    // WireGuard adds 60 bytes to a packet.
    sh(&m, 1, "iptables -t raw -A PREROUTING -p udp --dport 8474 -m length --length 1373: -j DROP")?;
    finds(&m, 0, &["pod-network-mtu node worker-1"])?;

    let output = m.orlop(0, &PROBE)?;
    let found = findings(&output)?;
    ensure!(found.len() == 2 && found.iter().all(|line| line.starts_with("probe-mtu")), "{found:#?}");
    ensure!(!output.success && output.stdout.contains("--pod-mtu 1312"), "{output:?}");
    ensure!(output.stdout.contains("lower the MTU of their interfaces by 108"), "{output:?}");

    let too_small = m.orlop(1, &["agent", "--dry-run", "--pod-mtu=1279"])?;
    ensure!(too_small.stderr.contains("IPv6 needs at least 1280"), "{too_small:?}");

    m.kill(0)?;
    m.kill(1)?;
    m.serving.push("--pod-mtu=1312".to_owned());
    m.restart(&[0])?;
    m.spawn(1, "agent", &["--pod-mtu=1312"])?;
    is_well(&m, 0)?;

    let output = m.orlop(0, &PROBE)?;
    ensure!(findings(&output)?.is_empty() && output.stdout.contains("pods on 2 nodes"), "{output:?}");
    eventually("the probe's objects to be deleted", || {
        let objects = m.kubectl(0, &["get", "namespaces,priorityclasses,persistentvolumes"])?;
        Ok((!objects.contains("orlop-probe")).then_some(()))
    })
}

#[test]
fn the_probe_runs_on_containerd_and_finds_a_firewall_that_blocks_services() -> Result<()> {
    let c = Cluster::on(Driver::Containerd, &[])?;
    succeed(c.command("iptables").args("-t raw -A PREROUTING -p tcp -d 10.96.0.0/16 -j DROP".split(' ')))?;

    let found = findings(&c.try_orlop(&PROBE)?)?;
    let codes: Vec<_> = found.iter().filter_map(|line| line.split(' ').next()).collect();
    ensure!(codes == ["probe-service", "probe-api"], "{found:#?}");
    Ok(())
}

/// Starts a probe, closes its standard error, and sends SIGINT until it exits. Returns its report.
fn interrupt_probe(c: &Cluster) -> Result<String> {
    let mut command = c.command(binary()?);
    command.args(PROBE).arg("--data-dir").arg(c.dir().join("data"));
    let mut doctor = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?);

    // The signal handlers are installed before the first line is printed.
    BufReader::new(doctor.0.stderr.take().context("no stderr")?).read_line(&mut String::new())?;
    eventually("the doctor to exit", || {
        succeed(Command::new("kill").args(["-INT", &doctor.0.id().to_string()]))?;
        Ok(doctor.0.try_wait()?)
    })?;

    Ok(std::io::read_to_string(doctor.0.stdout.take().context("no stdout")?)?)
}

#[test]
fn an_interrupted_probe_deletes_its_namespace_and_can_skip_the_wait() -> Result<()> {
    // Without controllers, the namespace keeps terminating.
    let c = Cluster::on(Driver::Runc, &["--disable=controller-manager"])?;
    c.wait_for(&["node", "node-1"], "{.status.conditions[?(@.type=='Ready')].status}", "True")?;

    let report = interrupt_probe(&c)?;
    let namespaces = c.kubectl(&["get", "namespaces", "--selector=orlop.dev/probe"])?;
    ensure!(!namespaces.contains("Active"), "{namespaces}{report}");
    ensure!(report.contains("still terminating when the doctor was interrupted"), "{report}");
    Ok(())
}
