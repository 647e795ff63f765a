//! A failed join is reported on the joining host, and leaves no partial state. The credentials of a join end with it.

use anyhow::{Result, ensure};
use orlop_tests::{Machines, Output, capture, eventually, succeed};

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
    let mut machines = Machines::new(1, 2)?;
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
    machines.wait_ready(1)?;

    let shown = std::fs::read_to_string(format!("/proc/{}/cmdline", machines.pid(1).unwrap_or_default()))?;
    ensure!(shown.contains("--token") && !shown.contains(&worker), "ps shows the token");

    a_new_host_ends_the_certificate_of_its_predecessor(&mut machines, &worker)?;
    a_master_finishes_its_join_after_its_token_has_ended(&mut machines)
}

fn a_new_host_ends_the_certificate_of_its_predecessor(machines: &mut Machines, token: &str) -> Result<()> {
    for file in ["node-client.crt", "node-client.key"] {
        std::fs::copy(machines.data(1).join("pki").join(file), machines.dir().join(file))?;
    }
    let status = |machines: &Machines| {
        let mut curl = machines.lan().command(0, "curl");
        curl.args("-sk -o /dev/null -w %{http_code} --cert node-client.crt --key node-client.key".split(' '));
        capture(curl.arg(machines.url(0) + "/api/v1/services").current_dir(machines.dir()))
            .map(|it| it.stdout)
    };
    ensure!(status(machines)? == "200");

    machines.kill(1)?;
    machines.kubectl(0, &["delete", "node", "worker-1"])?;
    let rejoined = machines.orlop(1, &["rejoin", "--server", &machines.url(0), "--token", token])?;
    ensure!(rejoined.success, "{}", rejoined.stderr);
    machines.restart(&[1])?;

    eventually("the old certificate to be rejected", || Ok((status(machines)? == "401").then_some(())))?;
    machines.wait_ready(1)
}

fn a_master_finishes_its_join_after_its_token_has_ended(machines: &mut Machines) -> Result<()> {
    // Connections to its store open, but carry no data.
    let filter = |machines: &Machines, action: &str| {
        let rule = "INPUT -p tcp --dport 2380 -m length --length 100: -j DROP";
        succeed(machines.lan().command(2, "iptables").arg(action).args(rule.split(' ')))
    };
    filter(machines, "-I")?;

    let token = machines.token(&["--master"])?;
    let join = ["--join", &machines.url(0), "--token", &token];
    machines.spawn_server(2, &join)?;
    eventually("the keys to arrive", || Ok(machines.log_tail(2).contains("catching up").then_some(())))?;
    machines.kill(2)?;

    let listed: serde_json::Value =
        serde_json::from_str(&machines.orlop(0, &["token", "list", "-o", "json"])?.stdout)?;
    let mut tokens = listed["items"].as_array().into_iter().flatten();
    let own = tokens.find(|it| it["id"].as_str().is_some_and(|id| token.starts_with(id)));
    let until: jiff::Timestamp = own.and_then(|it| it["until"].as_str()).unwrap_or_default().parse()?;
    ensure!(until <= jiff::Timestamp::now() + jiff::SignedDuration::from_mins(15), "{until}");

    ensure!(machines.orlop(0, &["token", "delete", &token])?.success);
    filter(machines, "-D")?;
    machines.spawn_server(2, &join)?;
    machines.wait_ready(2)
}
