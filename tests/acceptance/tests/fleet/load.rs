//! Clients that write through one address and never retry a request.

use crate::fleet::hosts::Hosts;
use anyhow::{Context, Result, ensure};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(40);
/// Maximum number of turns of each client.
const MAX_TURNS: usize = 20_000;

/// What the clients observed.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) written: usize,
    pub(crate) lost: Vec<String>,
    pub(crate) longest: Duration,
}

type Connection = BufReader<StreamOwned<ClientConnection, TcpStream>>;

fn map(name: &str) -> String {
    format!(
        r#"{{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {{"name": "{name}", "labels": {{"load": "yes"}}}}}}"#
    )
}

/// Creates a ConfigMap by HTTP/1.1, on the connection that is `kept` if there is one.
fn create(
    kept: &mut Option<Connection>,
    address: Ipv4Addr,
    tls: &Arc<ClientConfig>,
    name: &str,
) -> Result<()> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => {
            let stream = TcpStream::connect_timeout(&(address, 6443).into(), orlop_tests::TIMEOUT)?;
            stream.set_read_timeout(Some(orlop_tests::TIMEOUT))?;
            stream.set_nodelay(true)?;
            BufReader::new(StreamOwned::new(
                ClientConnection::new(tls.clone(), std::net::IpAddr::V4(address).into())?,
                stream,
            ))
        }
    };
    let body = map(name);
    let head = format!("Host: {address}\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    connection.get_mut().write_all(
        format!("POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes(),
    )?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(connection.read_line(&mut head)? > 0, "the connection has ended");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).context("no length")?;
    let mut body = vec![0; length.parse()?];
    connection.read_exact(&mut body)?;
    ensure!(head.starts_with("HTTP/1.1 201"), "{}", String::from_utf8_lossy(&body));
    *kept = Some(connection).filter(|_| !head.contains("connection: close"));
    Ok(())
}

/// `write` creates the objects of one turn and returns their number.
fn repeat(ended: &AtomicBool, who: &str, mut write: impl FnMut(&str) -> Result<usize>) -> Tally {
    let mut tally = Tally::default();
    for turn in (0..MAX_TURNS).take_while(|_| !ended.load(Ordering::Relaxed)) {
        let (name, begun) = (format!("{who}-{turn}"), Instant::now());
        match write(&name) {
            Ok(count) => tally.written += count,
            Err(error) => {
                let (now, took) = (jiff::Timestamp::now(), begun.elapsed());
                tally.lost.push(format!("{name}, at {now} after {took:?}: {error:#}"));
            }
        }
        tally.longest = tally.longest.max(begun.elapsed());
        std::thread::sleep(PAUSE);
    }
    tally
}

/// Runs `work` while clients write to `address`: kubectl over HTTP/2, a client that keeps its connection, and clients
/// that reconnect for each request on the administrator's host and on each of three masters.
pub(crate) fn under_load(
    hosts: &Hosts,
    address: Ipv4Addr,
    work: impl FnOnce() -> Result<()>,
) -> Result<Tally> {
    let _ = orlop_pki::crypto_provider().install_default();
    let read = |name: &str| fs::read_to_string(hosts.lib(0).join("orlop/pki").join(name));
    let admin = orlop_pki::Pair { certificate: read("admin.crt")?, key: read("admin.key")? };
    let mut tls = (*orlop_pki::mutual(&read("ca.crt")?, &admin)?).clone();
    tls.alpn_protocols.clear();
    let (tls, ended) = (&Arc::new(tls), &AtomicBool::new(false));
    std::thread::scope(|scope| {
        let plain = [(hosts.desk(), true), (hosts.desk(), false), (0, false), (1, false), (2, false)].map(
            |(at, keeps)| {
                scope.spawn(move || {
                    nix::sched::setns(
                        File::open(hosts.lan.netns(at))?,
                        nix::sched::CloneFlags::CLONE_NEWNET,
                    )?;
                    let mut kept = None;
                    anyhow::Ok(repeat(ended, &format!("on-{at}-keeps-{keeps}"), |name| {
                        kept = kept.take().filter(|_| keeps);
                        std::thread::sleep(PAUSE * if keeps { 0 } else { 3 });
                        create(&mut kept, address, tls, name).map(|()| 1)
                    }))
                })
            },
        );
        let kubectl = scope.spawn(|| {
            let tally = repeat(ended, "kubectl", |name| {
                fs::write(
                    hosts.path("maps.json"),
                    (0..20).map(|n| map(&format!("{name}-{n}"))).collect::<String>(),
                )?;
                std::thread::sleep(PAUSE * 10);
                hosts.kubectl("create --validate=false -f maps.json").map(|said| said.lines().count())
            });
            Ok(Tally { longest: Duration::ZERO, ..tally })
        });
        let worked = work();
        ended.store(true, Ordering::Relaxed);
        let mut all = Tally::default();
        for client in plain.into_iter().chain([kubectl]) {
            let tally = client.join().ok().context("a client has panicked")??;
            all = Tally {
                written: all.written + tally.written,
                lost: [all.lost, tally.lost].concat(),
                longest: all.longest.max(tally.longest),
            };
        }
        worked.map(|()| all)
    })
}
