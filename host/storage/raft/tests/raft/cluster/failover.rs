//! Kills the leader's process under write load: no acknowledged write is lost, and writes resume quickly. For a real
//! measurement, set `ORLOP_FAILOVER_ROUNDS=200 ORLOP_CLUSTER_ON_DISK=1`.

use super::authority::Authority;
use super::members::{Cluster, TIMEOUT, until};
use bytes::Bytes;
use orlop_raft::{Invitation, Options, RaftStore};
use orlop_store::{Compare, Op, Range, Store, Txn};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const CHILD: &str = "ORLOP_FAILOVER_CHILD";
const ROUNDS: &str = "ORLOP_FAILOVER_ROUNDS";
const WRITERS: usize = 6;

/// Runs a member in a child process. Does nothing unless the test below started it.
#[test]
fn a_member_until_it_is_killed() {
    let Ok(text) = std::env::var(CHILD) else { return };
    let words: Vec<&str> = text.split(' ').collect();
    let [number, directory, certificates, cluster, member] = words.as_slice() else { panic!("{text}") };
    println!();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let options = Options {
            name: format!("m{number}"),
            address: address.clone(),
            peers: Some(
                Authority::load(Path::new(certificates)).transport(listener, number.parse().unwrap()),
            ),
            join: Some(Invitation { cluster: cluster.parse().unwrap(), member: member.parse().unwrap() }),
            ..Options::default()
        };
        let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
        let _store = RaftStore::open(Path::new(directory), options, tracker, cancel.clone()).await.unwrap();
        println!("at {address}");
        std::io::stdout().flush().unwrap();
        cancel.cancelled().await;
    });
}

struct Victim {
    number: usize,
    directory: PathBuf,
    certificates: PathBuf,
    invitation: Invitation,
    child: Option<Child>,
}

impl Victim {
    /// Returns the address.
    fn start(&mut self) -> String {
        let Invitation { cluster, member } = self.invitation;
        let (directory, certificates) = (self.directory.display(), self.certificates.display());
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "cluster::failover::a_member_until_it_is_killed",
                "--nocapture",
                "--test-threads=1",
            ])
            .env(CHILD, format!("{} {directory} {certificates} {cluster} {member}", self.number))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let address = lines.find_map(|line| line.strip_prefix("at ").map(str::to_owned)).expect("no address");
        self.child = Some(child);
        address
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}

impl Drop for Victim {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Increments one key until stopped, checking each time that no write was lost.
async fn count(
    store: Arc<RaftStore>,
    writer: usize,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
) -> u64 {
    let key = Bytes::from(format!("/w/{writer}"));
    let mut last = 0;
    loop {
        let read = Range { start: key.clone(), ..Range::default() };
        let Ok(found) = store.range(read).await else { continue };
        let found = found.kvs.first();
        let mut n = found.map_or(0, |kv| std::str::from_utf8(&kv.value).unwrap().parse::<u64>().unwrap());
        let mut revision = found.map_or(0, |kv| kv.mod_revision);
        assert!(n == last || n == last + 1, "writer {writer} finds {n}, {last} was acknowledged");
        last = n;
        while !stop.load(Ordering::Relaxed) {
            let txn = Txn {
                compares: vec![Compare::ModRevision { key: key.clone(), revision }],
                success: vec![Op::Put { key: key.clone(), value: (n + 1).to_string().into() }],
                failure: vec![],
            };
            // The outcome is unknown.
            let Ok(result) = store.txn(txn).await else { break };
            assert!(result.succeeded, "another client writes {writer}");
            (n, revision) = (n + 1, result.revision);
            last = n;
            acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        if stop.load(Ordering::Relaxed) {
            return last;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_dies_with_the_leader() {
    let rounds: usize = std::env::var(ROUNDS).map_or(3, |rounds| rounds.parse().unwrap());
    let cluster = Cluster::new(1).await;
    let store = cluster.store(0);
    let certificates = cluster.directory.path().join("certificates");
    cluster.authority.save(&certificates);
    let mut victims = Vec::new();
    for number in 1..3 {
        let invitation = store.invite().await.unwrap();
        let certificates = certificates.clone();
        let mut victim =
            Victim { number, directory: cluster.path(number), certificates, invitation, child: None };
        let address = victim.start();
        store.add_member(invitation.member, &format!("m{number}"), &address).await.unwrap();
        victims.push(victim);
    }
    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(count(store.clone(), writer, stop.clone(), acknowledged.clone()));
    }
    let mut gaps = Vec::new();
    for round in 0..rounds {
        let victim = &mut victims[round % 2];
        let id = victim.invitation.member;
        until("the victim leads", || async { store.move_leadership(id).await.is_ok() }).await;
        let before = acknowledged.load(Ordering::Relaxed);
        until("it is written under the new leader", || async {
            acknowledged.load(Ordering::Relaxed) > before + 50
        })
        .await;
        victim.kill();
        let (killed, before) = (Instant::now(), acknowledged.load(Ordering::Relaxed));
        // The first acknowledgements may have been in flight before the kill.
        until("writes go on", || async {
            acknowledged.load(Ordering::Relaxed) > before + 2 * WRITERS as u64
        })
        .await;
        gaps.push(killed.elapsed());
        victim.start();
        until("the victim is back", || async {
            let members = store.members().await;
            members.iter().any(|m| m.id == id && m.lag.is_some_and(|lag| lag < 100))
        })
        .await;
    }
    stop.store(true, Ordering::Relaxed);
    let counts = tokio::time::timeout(TIMEOUT, writers.join_all()).await.expect("a writer hangs");
    gaps.sort();
    println!("{} writes in {counts:?}; writes went on after {gaps:?}", acknowledged.load(Ordering::Relaxed));
    let at = |share: f64| gaps[((gaps.len() - 1) as f64 * share).round() as usize];
    println!("p50 {:?}, p99 {:?}, most {:?}", at(0.5), at(0.99), at(1.0));
    // The goal is 2 s; test machines are busy.
    assert!(at(1.0) < Duration::from_secs(15), "{gaps:?}");
}
