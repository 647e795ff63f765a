//! `store` compares masters with Debian's etcd, using the same client over mutual TLS, with one member and with three.
//! `large` restarts a 1 GB store and adds a member during writes.

use anyhow::{Context, Error, Result};
use futures::future::try_join_all;
use futures::{StreamExt, stream};
use orlop_etcd::wire::{self, method};
use orlop_grpc::{Client, Endpoint};
use orlop_tests::{Machines, Running, TIMEOUT, eventually};
use std::cell::Cell;
use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

const CLIENTS: usize = 256;
const CONNECTIONS: usize = 4;
const VALUE: usize = 256;
const WRITES: usize = 500_000;
const ROUND: Duration = Duration::from_secs(5);
const ORLOP: u16 = 2379;
const ETCD: u16 = 12379;

fn main() -> Result<()> {
    if orlop_tests::is_wanted("store") {
        beside()?;
    }
    if orlop_tests::is_wanted("large") {
        large()?;
    }
    Ok(())
}

fn masters() -> Result<Machines> {
    let mut machines = Machines::new(3, 0)?;
    machines.bootstrap()?;
    machines.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    Ok(machines)
}

/// Connections to the first `members`, round-robin.
fn clients(machines: &Machines, members: u8, port: u16) -> Result<Vec<Client>> {
    let read = |name: &str| fs::read_to_string(machines.data(0).join("pki").join(name));
    let tls = orlop_pki::mutual(
        &read("ca.crt")?,
        &orlop_pki::Pair { certificate: read("admin.crt")?, key: read("admin.key")? },
    )?;
    let urls = (0..members)
        .cycle()
        .take(CONNECTIONS.next_multiple_of(members.into()))
        .map(|at| format!("https://{}:{port}", machines.address(at)));
    urls.map(|url| Endpoint::remote(&url, Some(&tls)).map(Client::of).map_err(Error::new)).collect()
}

fn etcd(machines: &Machines, members: u8) -> Result<Vec<Running>> {
    let url = |at, port| format!("https://{}:{port}", machines.address(at));
    let all = (0..members).map(|at| format!("{at}={}", url(at, ETCD + 1))).collect::<Vec<_>>().join(",");
    let start = |at| {
        let mut command = machines.lan().command(at, "etcd");
        command.current_dir(machines.data(at)).args([
            format!("--name={at}"),
            format!("--data-dir=etcd-{members}"),
            format!("--initial-cluster={all}"),
        ]);
        command.args([
            "--listen-peer-urls",
            &url(at, ETCD + 1),
            "--initial-advertise-peer-urls",
            &url(at, ETCD + 1),
            "--peer-auto-tls",
        ]);
        command.args([
            "--listen-client-urls",
            &url(at, ETCD),
            "--advertise-client-urls",
            &url(at, ETCD),
            "--client-cert-auth",
        ]);
        command.args([
            "--cert-file=pki/apiserver.crt",
            "--key-file=pki/apiserver.key",
            "--trusted-ca-file=pki/ca.crt",
        ]);
        Ok(Running(command.arg("--enable-grpc-gateway=false").stderr(Stdio::null()).spawn()?))
    };
    let running = (0..members).map(start).collect();
    eventually("etcd", || {
        Ok(machines.on(0, async || put(&clients(machines, 1, ETCD)?[0], "/up".into(), 0).await).ok())
    })?;
    running
}

fn key(number: usize) -> String {
    format!("/bench/{:016x}", (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

async fn put(client: &Client, key: String, size: usize) -> Result<()> {
    let mut value = vec![0u8; size];
    rand::fill(&mut value[..]);
    let request = wire::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
    Ok(client.call::<wire::PutResponse>(method::PUT, &request, TIMEOUT).await.map(drop)?)
}

/// Returns the calls per second of [`CLIENTS`] clients, which run while `goes_on` accepts the call count and elapsed
/// time.
async fn rate(
    clients: &[Client],
    goes_on: impl Fn(usize, Duration) -> bool,
    call: impl AsyncFn(&Client, usize) -> Result<()>,
) -> Result<f64> {
    let (next, begun) = (Cell::new(0), Instant::now());
    let each = clients.iter().cycle().take(CLIENTS).map(async |client| {
        while goes_on(next.get(), begun.elapsed()) {
            call(client, next.replace(next.get() + 1)).await?;
        }
        anyhow::Ok(())
    });
    stream::iter(each)
        .buffer_unordered(CLIENTS)
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    Ok(next.get() as f64 / begun.elapsed().as_secs_f64())
}

/// From before a write until its event, p99 in milliseconds, with 100 watchers and one write every 5 ms.
async fn watched(clients: &[Client]) -> Result<f64> {
    let create = wire::WatchCreateRequest { key: "/watched".into(), ..Default::default() };
    let request = wire::WatchRequest { create: Some(create), ..Default::default() };
    let watch = async |client: &Client| {
        let mut answers = client
            .converse::<wire::WatchResponse>(
                method::WATCH,
                &[],
                stream::iter([request.clone()]).chain(stream::pending()),
            )
            .await?;
        answers.next().await.context("no watch")??;
        anyhow::Ok(answers)
    };
    let mut all = stream::select_all(try_join_all(clients.iter().cycle().take(100).map(watch)).await?);
    let mut times = Vec::new();
    for _ in 0..600 {
        let begun = Instant::now();
        let events = all.by_ref().take(100).for_each(|_| {
            times.push(begun.elapsed());
            std::future::ready(())
        });
        tokio::join!(
            put(&clients[0], "/watched".into(), VALUE),
            events,
            tokio::time::sleep(Duration::from_millis(5))
        )
        .0?;
    }
    times.sort();
    Ok(times[times.len() * 99 / 100].as_secs_f64() * 1e3)
}

fn resident(pid: u32) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:")?.trim_end_matches("kB").trim().parse::<f64>().ok());
    Ok(kib.context("no VmRSS")? / 1024.0)
}

fn measure(machines: &Machines, members: u8, port: u16, pid: u32) -> Result<Vec<(&'static str, f64)>> {
    machines.on(0, async || {
        let (clients, writes) =
            (clients(machines, members, port)?, if members == 1 { WRITES } else { WRITES / 5 });
        let written =
            rate(&clients, |count, _| count < writes, async |client, n| put(client, key(n), VALUE).await)
                .await?;
        let mut all = vec![("writes/s", written), ("MiB resident after them", resident(pid)?)];
        for (name, serializable) in [("linearizable reads/s", false), ("serializable reads/s", true)] {
            let read = async |client: &Client, n: usize| {
                let request = wire::RangeRequest {
                    key: key(n * 7919 % writes).into(),
                    serializable,
                    ..Default::default()
                };
                let found: wire::RangeResponse = client.call(method::RANGE, &request, TIMEOUT).await?;
                (found.count == 1).then_some(()).context("a key is missing")
            };
            all.push((name, rate(&clients, |_, time| time < ROUND, read).await?));
        }
        all.push(("ms to 100 watchers, p99", watched(&clients).await?));
        Ok(all)
    })
}

fn beside() -> Result<()> {
    let mut machines = masters()?;
    for members in [1, 3] {
        if members > 1 {
            machines.etcdctl(0, "del --prefix /bench/ --command-timeout=60s")?;
            (1..members).try_for_each(|at| machines.join_master(at))?;
        }
        let ours = measure(&machines, members, ORLOP, machines.pid(0).context("no master")?)?;
        let etcd = etcd(&machines, members)?;
        let theirs = measure(&machines, members, ETCD, etcd[0].0.id())?;
        for ((name, ours), (_, theirs)) in ours.into_iter().zip(theirs) {
            println!(
                "{members} members, {name}: Orlop {ours:.1}, etcd {theirs:.1}; ratio {:.2}",
                ours / theirs
            );
        }
    }
    Ok(())
}

fn large() -> Result<()> {
    let mut machines = masters()?;
    machines.on(0, async || {
        let fill = async |client: &Client, n| put(client, key(n), 10_000).await;
        rate(&clients(&machines, 1, ORLOP)?, |count, _| count < 100_000, fill).await
    })?;
    machines.kill(0)?;
    let begun = Instant::now();
    machines.spawn(0, "server", &[])?;
    machines.on(0, async || {
        let clients = clients(&machines, 1, ORLOP)?;
        while put(&clients[0], key(0), VALUE).await.is_err() && begun.elapsed() < TIMEOUT {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    })?;
    println!("with 1 GB, writes resume {:.2?} after the start", begun.elapsed());
    machines.kill(0)?;
    machines.restart(&[0])?;

    let (token, begun) = (machines.token(&["--master"])?, Instant::now());
    let serving = [
        format!("--join={}", machines.url(0)),
        format!("--token={token}"),
        "--disable=scheduler,controller-manager".to_owned(),
    ];
    machines.spawn(1, "server", &serving.each_ref().map(String::as_str))?;
    let mut times = machines.on(0, async || {
        let (clients, mut times) = (clients(&machines, 1, ORLOP)?, Vec::new());
        while !machines.data(1).join("admin.kubeconfig").exists() && begun.elapsed() < TIMEOUT * 10 {
            let sent = Instant::now();
            put(&clients[0], key(times.len()), VALUE).await?;
            times.push(sent.elapsed());
        }
        Ok(times)
    })?;
    times.sort();
    let (p99, most) = (times[times.len() * 99 / 100], times[times.len() - 1]);
    println!(
        "a new member has caught up after {:.1?}; {} writes meanwhile took {p99:.1?} at p99, {most:.1?} at most",
        begun.elapsed(),
        times.len()
    );
    Ok(())
}
