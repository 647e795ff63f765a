//! Keys are rotated and revoked while the cluster is used.

use crate::life::{kubectl_with, orlop, passed, refused, sleeper, words};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use orlop_tests::{Machines, Running, capture, eventually};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const WORKER: u8 = 2;
/// The node that joins after all keys have been rotated.
const LATE: u8 = 3;

fn listing(machines: &Machines) -> Result<Value> {
    Ok(serde_json::from_str(&orlop(machines, 0, "certs --json")?)?)
}

/// The IDs of all shared keys and all node certificates.
fn ids(listing: &Value) -> Vec<String> {
    let all = |key: &str| listing[key].as_array().into_iter().flatten();
    let own =
        all("machines").filter_map(|it| it["report"]["certificates"].as_object()).flat_map(|it| it.values());
    all("shared").chain(own).map(|it| it["id"].to_string()).collect()
}

/// Writes on a new connection each time until `done` is set, and returns the number of writes. Fails if any write
/// fails.
fn write_until(machines: &Machines, kubeconfig: &Path, done: &AtomicBool) -> Result<u32> {
    machines.on(WORKER, async || {
        let file = kube::config::Kubeconfig::read_from(kubeconfig)?;
        let config = kube::Config::from_custom_kubeconfig(file, &Default::default()).await?;
        for count in 0..3000 {
            if done.load(Ordering::Relaxed) {
                return Ok(count);
            }
            let maps = kube::Api::<ConfigMap>::default_namespaced(config.clone().try_into()?);
            let patch = Patch::Merge(json!({"data": {"count": count.to_string()}}));
            maps.patch("busy", &PatchParams::default(), &patch).await.context("a write was lost")?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        anyhow::bail!("the rotations did not end")
    })
}

/// The HTTP status that curl gets with a token, trusting only `ca`.
fn status(machines: &Machines, ca: &Path, token: &str) -> Result<String> {
    let mut curl = machines.lan().command(WORKER, "curl");
    curl.args(words("-sS -o /dev/null -w %{http_code} --cacert")).arg(ca);
    passed(capture(curl.args([
        "-H",
        &format!("Authorization: Bearer {token}"),
        &format!("{}/api", machines.url(1)),
    ]))?)
}

#[test]
fn all_keys_are_replaced_and_a_leaked_certificate_is_locked_out() -> Result<()> {
    let mut machines = Machines::new(2, 2)?;
    machines.bootstrap()?;
    machines.join_master(1)?;
    let first_token = machines.token(&[])?;
    machines.join_worker(WORKER, &first_token)?;
    machines.wait_ready(WORKER)?;
    sleeper(&machines, WORKER)?;
    machines.kubectl(0, &words("create configmap busy"))?;
    let (copied, first_ca) = (machines.dir().join("copied"), machines.dir().join("first-ca"));
    fs::copy(machines.data(1).join("admin.kubeconfig"), &copied)?;
    fs::copy(machines.data(0).join("pki/ca.crt"), &first_ca)?;
    let in_pod = |machines: &Machines, file: &str| {
        machines.kubectl(
            1,
            &words(&format!("exec sleeper -- cat /var/run/secrets/kubernetes.io/serviceaccount/{file}")),
        )
    };
    // Four shared keys, seven certificates of each master, two of the worker.
    let before = eventually("all machines to list their certificates", || {
        Ok(Some(ids(&listing(&machines)?)).filter(|ids| ids.len() == 20))
    })?;
    let pods_token = in_pod(&machines, "token")?;

    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writes = scope.spawn(|| write_until(&machines, &copied, &done));
        let rotated = ["ca", "masters-ca", "front-proxy-ca", "token-key"]
            .into_iter()
            .try_for_each(|kind| orlop(&machines, 0, &format!("certs rotate {kind}")).map(drop))
            .and_then(|()| orlop(&machines, 1, "certs renew"));
        done.store(true, Ordering::Relaxed);
        ensure!(writes.join().ok().context("the writer panicked")?? > 0);
        rotated
    })?;
    ensure!(status(&machines, &first_ca, &pods_token)? == "200");
    eventually("the pod to have both CAs", || {
        Ok((in_pod(&machines, "ca.crt")?.matches("BEGIN").count() == 2).then_some(()))
    })?;

    refused(machines.orlop(0, &words("certs retire token-key"))?, "24 more hours")?;
    orlop(&machines, 1, "certs retire token-key --force")?;
    orlop(&machines, 1, "certs retire ca")?;
    refused(kubectl_with(&machines, &copied, "get pods")?, "logged in")?;
    ensure!(status(&machines, &first_ca, &pods_token)? == "401");
    let new_token = machines.kubectl(0, &words("create token default"))?;
    ensure!(status(&machines, &first_ca, new_token.trim())? == "200");
    let after = ids(&listing(&machines)?);
    ensure!(
        after.len() == 20 && after.iter().all(|id| !before.contains(id)),
        "{}",
        orlop(&machines, 0, "certs")?
    );

    revoke(&machines, &copied)?;

    // Restart with the original flags.
    for at in 0..=WORKER {
        machines.kill(at)?;
    }
    machines.restart(&[0, 1])?;
    machines.spawn(WORKER, "agent", &["--server", &machines.url(0), "--token", &first_token])?;
    machines.join_worker(LATE, &machines.token(&[])?)?;
    machines.wait_ready(LATE)?;
    eventually("the worker to answer", || Ok(in_pod(&machines, "namespace").ok()))?;
    refused(kubectl_with(&machines, &copied, "get pods")?, "logged in")?;

    // The majority is lost.
    machines.kill(1)?;
    refused(machines.orlop(0, &words("store recover"))?, "stop its service first")?;
    machines.kill(0)?;
    orlop(&machines, 0, "store recover")?;
    machines.restart(&[0])?;
    machines.kubectl(0, &words("label configmap busy again=yes"))?;
    ensure!(orlop(&machines, 0, "certs")?.contains("revoked"));
    Ok(())
}

/// The second master's kubeconfig leaks, and is revoked at the first.
fn revoke(machines: &Machines, leaked: &Path) -> Result<()> {
    fs::copy(machines.data(1).join("admin.kubeconfig"), leaked)?;
    let pki = machines.data(1).join("pki");
    for file in ["admin.crt", "admin.key"] {
        fs::copy(pki.join(file), machines.dir().join(file))?;
    }
    let curl = |url: String| {
        let mut curl = machines.lan().command(0, "curl");
        curl.current_dir(machines.dir()).args(words("-sSNkf --cert admin.crt --key admin.key")).arg(url);
        curl
    };
    let logs = || format!("https://{}:10250/containerLogs/default/sleeper/c", machines.address(WORKER));
    passed(capture(&mut curl(logs()))?)?;
    let watch = format!("{}/api/v1/namespaces/default/configmaps?watch=1", machines.url(1));
    let mut watch = Running(curl(watch).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);
    let mut events = BufReader::new(watch.0.stdout.take().context("no output")?).lines();
    ensure!(events.next().transpose()?.is_some_and(|event| event.contains("ADDED")));

    refused(machines.orlop(0, &words("certs revoke /etc/passwd"))?, "neither a certificate")?;
    refused(machines.orlop(0, &words(&format!("certs revoke {}", pki.join("ca.crt").display())))?, "rotate")?;
    orlop(machines, 0, &format!("certs revoke {}", leaked.display()))?;
    eventually("the worker to refuse it", || Ok(refused(capture(&mut curl(logs()))?, "401").ok()))?;
    let mut count = 0;
    eventually("its watch to end", || {
        count += 1;
        machines.kubectl(0, &words(&format!("label --overwrite configmap busy count={count}")))?;
        Ok(watch.0.try_wait()?)
    })?;
    refused(kubectl_with(machines, leaked, "get pods")?, "logged in")?;
    machines.kubectl(1, &words("get pods")).map(drop)
}
