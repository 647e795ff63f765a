//! A failed join is reported on the joining host, and leaves no partial state.

use anyhow::{Result, ensure};
use orlop_tests::{Machines, Output};

/// Runs a command that must fail on a host, with its data directory.
fn refused(machines: &Machines, at: u8, role: &str, name: &str, args: &[&str]) -> Result<String> {
    let address = machines.address(at).to_string();
    let all = [&[role, "--runtime=runc", "--node-name", name, "--node-ip", &address], args].concat();
    let Output { success, stderr, .. } = machines.orlop(at, &all)?;
    ensure!(!success, "it was not refused: {stderr}");
    let pki = machines.data(at).join("pki");
    ensure!(!pki.exists(), "something of the cluster stayed in {}", pki.display());
    Ok(stderr)
}

#[test]
fn a_rejected_join_reports_the_reason() -> Result<()> {
    let mut machines = Machines::new(1, 1)?;
    machines.bootstrap()?;
    let (url, worker) = (machines.url(0), machines.token(&[])?);
    let called = |name: &str, role: &str, args: &[&str], words: &str| -> Result<()> {
        let said = refused(&machines, 1, role, name, args)?;
        ensure!(said.contains(words), "`{words}` is not in: {said}");
        Ok(())
    };
    let says = |role: &str, args: &[&str], words: &str| called("worker-1", role, args, words);
    says("agent", &[], "orlop token create")?;
    says("agent", &["--server", &url, "--token", "nonsense"], "invalid token")?;
    let hash = worker.rsplit('.').next().unwrap_or_default();
    let unknown = format!("abcdef.0123456789abcdef.{hash}");
    says("agent", &["--server", &url, "--token", &unknown], "does not know this token")?;
    let foreign = format!("{}{}", &worker[..worker.len() - hash.len()], "0".repeat(64));
    says("agent", &["--server", &url, "--token", &foreign], "another cluster")?;
    let nobody = format!("https://{}:6444", machines.address(0));
    says("agent", &["--server", &nobody, "--token", &worker], "is not responding")?;
    called("master-1", "agent", &["--server", &url, "--token", &worker], "a node called master-1 exists")?;
    says("server", &["--join", &url, "--token", &worker], "this token is for workers")?;
    let ended = machines.token(&["--ttl", "0s"])?;
    says("agent", &["--server", &url, "--token", &ended], "it has expired")?;
    says(
        "server",
        &["--join", &url, "--token", &machines.token(&["--master"])?, "--service-cidr", "10.9.0.0/16"],
        "10.96.0.0/16",
    )?;
    // An interrupted join must not create a new cluster.
    let joining = machines.data(1).join("joining.json");
    std::fs::write(&joining, "{}")?;
    says("server", &[], "has not finished joining")?;
    std::fs::remove_file(&joining)?;
    // After these failures, a valid join still works.
    machines.join_worker(1, &worker)?;
    machines.wait_ready(1)
}
