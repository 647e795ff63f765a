//! Benchmarks a multi-host cluster: the join time and memory of a new worker, the create rate of three masters compared
//! with one, and how soon writes resume after the leader is killed.
//!
//! Run by `cargo xtask bench machines`, as root. The leader is killed 200 times, or `ORLOP_KILLS` times.

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};
use orlop_testkit::noise::noise;
use orlop_tests::{Machines, eventually};
use std::time::{Duration, Instant};

const MASTERS: u8 = 3;
const WORKER: u8 = MASTERS;
const OBJECTS: usize = 4_000;
const CONNECTIONS: usize = 32;
/// Timeout of one write attempt.
const TRY: Duration = Duration::from_millis(300);

fn main() -> Result<()> {
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    if !wanted.is_empty() && !wanted.iter().any(|w| w == "machines") {
        return Ok(());
    }
    println!("machine noise: {}", noise());
    let mut machines = Machines::new(MASTERS, 1)?;
    machines.bootstrap()?;
    machines.wait_ready(0)?;
    let alone = creations(&machines, 0, "alone")?;
    for master in 1..MASTERS {
        machines.join_master(master)?;
    }
    let three = creations(&machines, 1, "three")?;
    println!(
        "objects created: {alone:.0}/s by one master, {three:.0}/s by three; ratio {:.2}",
        three / alone
    );
    worker(&mut machines)?;
    failover(&mut machines)
}

/// Runs `work` in a host's network namespace, with a client for that master.
fn on<T: Send>(machines: &Machines, at: u8, work: impl AsyncFnOnce(Client) -> Result<T> + Send) -> Result<T> {
    let kubeconfig = kube::config::Kubeconfig::read_from(machines.data(at).join("admin.kubeconfig"))?;
    machines.on(at, async || {
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
        work(Client::try_from(config)?).await
    })
}

fn object(name: String) -> ConfigMap {
    let mut object = ConfigMap::default();
    object.metadata.name = Some(name);
    object
}

/// Objects created per second through one master.
fn creations(machines: &Machines, at: u8, prefix: &str) -> Result<f64> {
    on(machines, at, async |client| {
        let api: Api<ConfigMap> = Api::default_namespaced(client);
        let began = Instant::now();
        let writes = (0..OBJECTS).map(|n| {
            let api = api.clone();
            async move { api.create(&Default::default(), &object(format!("{prefix}-{n}"))).await.map(drop) }
        });
        futures::stream::iter(writes).buffer_unordered(CONNECTIONS).try_collect::<()>().await?;
        Ok(OBJECTS as f64 / began.elapsed().as_secs_f64())
    })
}

fn worker(machines: &mut Machines) -> Result<()> {
    let token = machines.token(&[])?;
    let url = machines.url(0);
    let began = Instant::now();
    machines.spawn(WORKER, "agent", &["--server", &url, "--token", &token])?;
    machines.wait_ready(WORKER)?;
    let ready = began.elapsed();
    std::thread::sleep(Duration::from_secs(10));
    let of = |at| -> Result<f64> {
        let pid = machines.pid(at).context("the node is not running")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find(|l| l.starts_with("VmRSS:")).context("no such field")?;
        Ok(line.split_whitespace().nth(1).context("no value")?.parse::<f64>()? / 1024.0)
    };
    println!(
        "a worker is Ready after {} ms; idle it has {:.1} MiB resident, a master {:.1}",
        ready.as_millis(),
        of(WORKER)?,
        of(0)?
    );
    Ok(())
}

/// Returns the leader, once all other masters have caught up.
fn leader(machines: &Machines) -> Result<u8> {
    eventually("all masters to be available", || {
        let listed = machines.orlop(0, &["master", "list"])?.stdout;
        let lines: Vec<&str> = listed.lines().skip(1).collect();
        let near = |line: &&str| {
            line.split_whitespace().nth(4).is_some_and(|lag| lag.parse().is_ok_and(|l: u64| l < 10))
        };
        if lines.len() != usize::from(MASTERS) || !lines.iter().all(near) {
            return Ok(None);
        }
        let leads = lines.into_iter().find(|line| line.contains(" leader "));
        Ok(leads.and_then(|line| (0..MASTERS).find(|at| line.contains(machines.name(*at)))))
    })
}

fn failover(machines: &mut Machines) -> Result<()> {
    let kills = std::env::var("ORLOP_KILLS").ok().and_then(|n| n.parse().ok()).unwrap_or(200_usize);
    let mut waits = Vec::new();
    for round in 0..kills {
        let lost = leader(machines)?;
        machines.kill(lost)?;
        let began = Instant::now();
        let waited = on(machines, (lost + 1) % MASTERS, async |client| {
            let api: Api<ConfigMap> = Api::default_namespaced(client);
            for attempt in 0.. {
                let written = object(format!("round-{round}-{attempt}"));
                if let Ok(Ok(_)) = tokio::time::timeout(TRY, api.create(&Default::default(), &written)).await
                {
                    break;
                }
            }
            Ok(began.elapsed())
        })?;
        waits.push(waited);
        machines.restart(&[lost])?;
    }
    waits.sort();
    let at = |part: f64| {
        waits.get(((waits.len() - 1) as f64 * part) as usize).copied().unwrap_or_default().as_millis()
    };
    println!(
        "leader killed {kills} times: writes resume after {} ms, p99 {} ms, at most {} ms",
        at(0.5),
        at(0.99),
        at(1.0)
    );
    Ok(())
}
