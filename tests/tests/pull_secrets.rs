//! A policy that looks up images in a private registry, with the pull Secrets of pods and with that of its grant.

use anyhow::{Context, Result, ensure};
use orlop_tests::author::{configure, plugin_cache};
use orlop_tests::{Cluster, Running, eventually, succeed};
use serde_json::json;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

const PASSWORD: &str = "0123456789abcdefgh";
const PINNED: &str = "@sha256:";
const WITH_SECRET: &str = r#"--overrides={"spec":{"imagePullSecrets":[{"name":"missing"},{"name":"pull"}]}}"#;

/// Returns the server and its host.
fn start_registry(c: &Cluster) -> Result<(Running, String)> {
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    fs::write(c.dir().join("ca.pem"), identity.cert.pem())?;
    fs::write(c.dir().join("key.pem"), identity.signing_key.serialize_pem())?;

    let mut command = c.command("python3");
    command.args(["-c", include_str!("pull_secrets/registry.py"), PASSWORD]);
    let mut server = Running(command.current_dir(c.dir()).stdout(Stdio::piped()).spawn()?);

    let output = BufReader::new(server.0.stdout.take().context("the registry has no output")?);
    let port = output.lines().next().context("the registry did not start")??;
    Ok((server, format!("localhost:{port}")))
}

#[test]
fn an_image_check_uses_pull_secrets() -> Result<()> {
    let c = Cluster::dev(&["--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
    let (_registry, host) = start_registry(&c)?;
    let plugin = |line: &str| {
        let mut command = c.command("orlop");
        succeed(configure(&mut command)?.arg("plugin").args(line.split(' ')).current_dir(c.dir()))
    };
    let kubectl = |line: &str| c.kubectl(&line.split(' ').collect::<Vec<_>>());
    let create_secret = |namespace: &str, password: &str| {
        let login = format!("--docker-server={host} --docker-username=robot --docker-password={password}");
        kubectl(&format!("-n {namespace} create secret docker-registry pull {login}"))
    };
    let expect = |line: &str, wanted: &str| {
        let line = format!("{line} --image={host}/app:1 --dry-run=server -o json");
        let output = c.try_kubectl(&line.split(' ').collect::<Vec<_>>())?;
        let text = output.stdout + &output.stderr;
        ensure!(text.contains(wanted) && !text.contains(PASSWORD), "{line}: {text}\n{}", c.log_tail());
        Ok(())
    };

    for (namespace, password) in [("shop", PASSWORD), ("blog", "expired")] {
        kubectl(&format!("create namespace {namespace}"))?;
        create_secret(namespace, password)?;
        c.wait_for(&["-n", namespace, "serviceaccount", "default"], "{.metadata.name}", "default")?;
    }
    fs::write(c.dir().join("pin.py"), include_str!("pull_secrets/pin.py"))?;
    plugin(&format!("apply --grant pin.py --registry {host},ca=ca.pem"))?;

    // A tenant's result is of no use to a pod without the Secret, or to another tenant.
    expect(&format!("-n shop run web {WITH_SECRET}"), PINNED)?;
    expect("-n shop run web", "denied access")?;
    expect(&format!("-n blog run web {WITH_SECRET}"), "denied access with the pull Secret pull")?;

    // A template has not received the Secrets of its ServiceAccount yet.
    kubectl(r#"-n shop patch serviceaccount default -p {"imagePullSecrets":[{"name":"pull"}]}"#)?;
    expect("-n shop create deployment web", PINNED)?;
    expect("-n blog create deployment web", "denied access")?;

    // The grant uses an existing pull Secret, without a copy of its password.
    create_secret("kube-system", PASSWORD)?;
    let keys = json!({"stringData": {"plugins": "pin", "hosts": host}});
    kubectl(&format!("-n kube-system patch secret pull -p {keys}"))?;
    plugin(&format!("grant pin --registry {host},ca=ca.pem,secret=pull"))?;
    eventually("the grant's Secret to be used", || Ok(expect("-n blog run web", PINNED).ok()))?;
    expect(&format!("-n blog run web {WITH_SECRET}"), PINNED)
}
