//! One master with 5,000 simulated nodes and 150,000 pods of two containers, through the HTTPS API. See
//! `docs/reference/size.md`.
//!
//! Run by `cargo xtask bench size`. `ORLOP_NODES=500` uses fewer nodes, with 30 pods each. `ORLOP_MINUTES=60`
//! prolongs the last churn.

#[path = "size/churn.rs"]
mod churn;
#[path = "size/nodes.rs"]
mod nodes;
#[path = "size/objects.rs"]
mod objects;
#[path = "size/wire.rs"]
mod wire;

use anyhow::{Context, Result, ensure};
use nodes::{Node, TALLY};
use objects::REPLICAS;
use orlop_tests::{Cluster, Options, succeed};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use wire::{Authority, User, Wire, locked};

const PODS_PER_NODE: u32 = 30;
/// The cost of a pod is measured between these numbers of pods.
const STEPS: [u32; 6] = [1_000, 3_000, 10_000, 50_000, 100_000, 150_000];
/// Number of Deployments per namespace.
const NEIGHBOURS: u32 = 30;
/// One in this many Deployments has a Service.
const SERVED: usize = 10;
const CHURN_SECONDS: u32 = 60;
/// Maximum time without progress.
const TIMEOUT: Duration = Duration::from_secs(180);
const MIB: f64 = 1024.0 * 1024.0;

/// The master's resource usage so far.
#[derive(Clone, Copy)]
struct Used {
    at: Instant,
    cpu: f64,
    /// Resident bytes, their anonymous part, and their peak.
    resident: f64,
    heap: f64,
    peak: f64,
}

struct Bench {
    cluster: Cluster,
    runtime: Runtime,
    administrator: User,
    wire: Wire,
    nodes: Vec<Arc<Node>>,
    deployments: u32,
    /// CPU cores that the master uses for nodes without pods.
    idle: f64,
}

fn main() -> Result<()> {
    if !orlop_tests::is_wanted("size") {
        return Ok(());
    }
    let nodes = std::env::var("ORLOP_NODES").map_or(Ok(5_000), |text| text.parse()).context("ORLOP_NODES")?;
    ensure!((100..=8_000).contains(&nodes), "ORLOP_NODES must be between 100 and 8000");
    let minutes =
        std::env::var("ORLOP_MINUTES").map_or(Ok(1), |text| text.parse()).context("ORLOP_MINUTES")?;
    let density = std::env::var("ORLOP_PODS_PER_NODE")
        .map_or(Ok(PODS_PER_NODE), |text| text.parse())
        .context("ORLOP_PODS_PER_NODE")?;
    ensure!(
        density <= PODS_PER_NODE && nodes * density >= 3_000,
        "ORLOP_PODS_PER_NODE must be at most {PODS_PER_NODE}, and give 3000 pods or more"
    );
    let files = nix::sys::resource::Resource::RLIMIT_NOFILE;
    let (_, most) = nix::sys::resource::getrlimit(files)?;
    ensure!(most > u64::from(nodes) + 1_000, "a process may open only {most} files: raise `ulimit -Hn`");
    nix::sys::resource::setrlimit(files, most, most)?;
    println!("machine noise: {}", orlop_testkit::noise::noise());
    let mut bench = Bench::start()?;
    let ran = bench.run(nodes, density, minutes).with_context(|| bench.cluster.log_tail());
    let (failures, last) = locked(&TALLY.failures).clone();
    println!("failed requests that were retried: {failures} {last}");
    println!("relists that agents would have needed: {}", TALLY.expired.load(Relaxed));
    let log = std::fs::read_to_string(bench.cluster.dir().join("orlop.log"))?;
    println!("Leases lost by the scheduler or controllers: {}", log.matches("lost leadership").count());
    ran
}

fn namespace(deployment: u32) -> String {
    format!("team-{}", deployment / NEIGHBOURS)
}

/// Returns the median, the 99th percentile and the maximum as text.
fn summary(mut times: Vec<Duration>) -> String {
    times.sort();
    let ms = |per_cent: usize| {
        times.get(times.len().saturating_sub(1) * per_cent / 100).map_or(0.0, |t| t.as_secs_f64() * 1e3)
    };
    format!("p50 {:.1} ms, p99 {:.1}, at most {:.0}", ms(50), ms(99), ms(100))
}

/// Waits until a count is reached, as long as it makes progress.
fn until(what: &str, count: &AtomicU32, wanted: u32) -> Result<()> {
    let mut last = (count.load(Relaxed), Instant::now());
    loop {
        let now = count.load(Relaxed);
        if now >= wanted {
            return Ok(());
        }
        if now != last.0 {
            last = (now, Instant::now());
        }
        ensure!(last.1.elapsed() < TIMEOUT, "no progress: {now} of {wanted} {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

impl Bench {
    fn start() -> Result<Self> {
        let args = vec!["--cluster-cidr=10.0.0.0/11".to_owned()];
        let cluster = Cluster::start_with(Options { without_image: true, args, ..Options::default() })?;
        succeed(cluster.command("ip").args(["route", "add", "local", objects::ADDRESSES, "dev", "lo"]))?;
        // One thread, so that the master has a core to itself.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let administrator = authority(&cluster)?.user("administrator", "system:masters")?;
        let wire = runtime.block_on(administrator.connect())?;
        Ok(Self { cluster, runtime, administrator, wire, nodes: Vec::new(), deployments: 0, idle: 0.0 })
    }

    fn run(&mut self, nodes: u32, pods_per_node: u32, minutes: u32) -> Result<()> {
        let pods = nodes * pods_per_node / REPLICAS * REPLICAS;
        self.join(nodes, pods)?;
        self.fill(pods)?;
        self.churn()?;
        self.dashboard()?;
        self.broadcast(nodes)?;
        self.death()?;
        self.restart(nodes - 1)?;
        self.complete_churn(minutes)
    }

    /// Churn during which the nodes also watch EndpointSlices and write all Events.
    fn complete_churn(&self, minutes: u32) -> Result<()> {
        let list = self.call("list", "/apis/discovery.k8s.io/v1/endpointslices?limit=1", &Value::Null)?;
        let list: Value = serde_json::from_slice(&list)?;
        TALLY
            .complete
            .set(list["metadata"]["resourceVersion"].as_str().context("no revision")?.to_owned())?;
        self.rest()?;
        for minute in 1..=minutes {
            self.churn()?;
            // Files can disappear while `du` runs, which makes it fail.
            let du =
                self.cluster.command("du").arg("-sm").arg(self.cluster.dir().join("data/store")).output()?;
            println!(
                "minute {minute} with EndpointSlices and Events: {:.0} MiB resident, {} MiB on disk, {} MiB of slices sent",
                self.used()?.resident / MIB,
                String::from_utf8_lossy(&du.stdout).split_whitespace().next().unwrap_or_default(),
                TALLY.slice_bytes.swap(0, Relaxed) >> 20,
            );
            let pauses = std::mem::take(&mut *locked(&TALLY.slice_pauses));
            println!("time between writes to a node's watch of EndpointSlices: {}", summary(pauses));
        }
        Ok(())
    }

    fn used(&self) -> Result<Used> {
        let pid = self.cluster.pid().context("the server is not running")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let bytes = |field| -> Result<f64> {
            let kib = status.lines().find_map(|line| line.strip_prefix(field)).context(field)?;
            Ok(kib.trim_end_matches("kB").trim().parse::<f64>()? * 1024.0)
        };
        let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid.cast_signed()))?;
        Ok(Used {
            at: Instant::now(),
            cpu: Duration::from(clock.now()?).as_secs_f64(),
            resident: bytes("VmRSS:")?,
            heap: bytes("RssAnon:")?,
            peak: bytes("VmHWM:")?,
        })
    }

    /// Returns the CPU cores that the master uses while only the nodes send requests.
    fn rest(&self) -> Result<f64> {
        std::thread::sleep(Duration::from_secs(3));
        let before = self.used()?;
        std::thread::sleep(Duration::from_secs(10));
        Ok((self.used()?.cpu - before.cpu) / before.at.elapsed().as_secs_f64())
    }

    fn call(&self, verb: &'static str, path: &str, body: &Value) -> Result<Vec<u8>> {
        self.runtime.block_on(self.wire.call(verb, path, body))
    }

    fn deploy(&mut self) -> Result<()> {
        let number = self.deployments;
        self.deployments += 1;
        let path = format!("/apis/apps/v1/namespaces/{}/deployments", namespace(number));
        self.call("create", &path, &objects::deployment(&format!("app{number}"), REPLICAS)).map(drop)
    }

    /// The first node stays alone until it is full, because it is the one that will fail.
    fn join(&mut self, nodes: u32, pods: u32) -> Result<()> {
        for number in (0..=pods / REPLICAS).step_by(NEIGHBOURS as usize) {
            self.call("create", "/api/v1/namespaces", &json!({"metadata": {"name": namespace(number)}}))?;
        }
        for number in (0..pods / REPLICAS).step_by(SERVED) {
            let path = format!("/api/v1/namespaces/{}/services", namespace(number));
            self.call("create", &path, &objects::service(&format!("app{number}")))?;
        }
        let (authority, runtime) = (authority(&self.cluster)?, self.runtime.handle().clone());
        let start = |number| runtime.block_on(async { Node::start(&authority, number) });
        self.nodes.push(start(0)?);
        self.deploy()?;
        until("pods run", &TALLY.started, REPLICAS)?;
        let before = self.used()?;
        for number in 1..nodes {
            self.nodes.push(start(number)?);
        }
        until("nodes are connected", &TALLY.connected, nodes)?;
        let (joined, count) = (self.used()?, f64::from(nodes));
        self.follow_peers()?;
        self.idle = self.rest()?;
        let after = self.used()?;
        println!(
            "{nodes} nodes joined in {:.1} s; each cost {:.1} ms and takes {:.0} kB; idle {:.2} cores, {:.0} MiB resident",
            (joined.at - before.at).as_secs_f64(),
            (joined.cpu - before.cpu) / count * 1e3,
            (after.heap - before.heap) / count / 1e3,
            self.idle,
            after.resident / MIB,
        );
        Ok(())
    }

    /// Makes the nodes watch all Nodes, once those have their pod CIDRs.
    fn follow_peers(&self) -> Result<()> {
        let revision = orlop_tests::eventually("all nodes to have a pod CIDR", || {
            let list: Value = serde_json::from_slice(&self.call("list", "/api/v1/nodes", &Value::Null)?)?;
            let mut nodes = list.get("items").and_then(Value::as_array).into_iter().flatten();
            let revision = list.pointer("/metadata/resourceVersion").and_then(Value::as_str);
            Ok(revision
                .filter(|_| nodes.all(|node| node.pointer("/spec/podCIDR").is_some()))
                .map(str::to_owned))
        })?;
        Ok(TALLY.joined.set(revision)?)
    }

    fn fill(&mut self, pods: u32) -> Result<()> {
        println!(
            "    pods | all bound, s | all running, s | ms of the master per pod | kB per pod | MiB resident"
        );
        let (mut to_bind, mut to_run) = (Duration::ZERO, Duration::ZERO);
        for step in STEPS.into_iter().filter(|step| *step < pods).chain([pods]) {
            let (before, added) = (self.used()?, f64::from(step - self.deployments * REPLICAS));
            while self.deployments * REPLICAS < step {
                self.deploy()?;
            }
            until("pods are bound", &TALLY.bound, step)?;
            to_bind += before.at.elapsed();
            until("pods run", &TALLY.started, step)?;
            to_run += before.at.elapsed();
            // The controllers' remaining work counts toward these pods.
            std::thread::sleep(Duration::from_secs(2));
            let after = self.used()?;
            let cpu = after.cpu - before.cpu - self.idle * (after.at - before.at).as_secs_f64();
            println!(
                "{step:8} | {:12.1} | {:14.1} | {:24.2} | {:10.1} | {:.0}",
                to_bind.as_secs_f64(),
                to_run.as_secs_f64(),
                cpu / added * 1e3,
                (after.heap - before.heap) / added / 1e3,
                after.resident / MIB,
            );
        }
        let (cores, used) = (self.rest()?, self.used()?);
        println!(
            "idle: {cores:.2} cores, {:.0} MiB resident, {:.0} of them anonymous",
            used.resident / MIB,
            used.heap / MIB
        );
        let events: Value =
            serde_json::from_slice(&self.call("list", "/api/v1/events?limit=1", &Value::Null)?)?;
        println!("Events so far: {}", events.pointer("/metadata/remainingItemCount").unwrap_or(&Value::Null));
        Ok(())
    }

    fn churn(&self) -> Result<()> {
        let before = self.used()?;
        let others = self.nodes.get(1..).unwrap_or_default();
        let times = self.runtime.block_on(churn::churn(others, &self.wire, CHURN_SECONDS));
        let after = self.used()?;
        println!(
            "churn of {CHURN_SECONDS} s: {:.2} cores, {:.0} MiB resident, peak so far {:.0}",
            (after.cpu - before.cpu) / (after.at - before.at).as_secs_f64(),
            after.resident / MIB,
            after.peak / MIB
        );
        for (verb, (took, failed)) in times {
            let count = took.len();
            println!("{verb:>8}: {count:6} requests, {failed} failed; {}", summary(took));
        }
        Ok(())
    }

    /// Measures the requests behind the first pages of the dashboard.
    fn dashboard(&self) -> Result<()> {
        let get = |path: &str| -> Result<(u128, Value)> {
            let began = Instant::now();
            let answer = self.call("get", path, &Value::Null)?;
            Ok((began.elapsed().as_millis(), serde_json::from_slice(&answer)?))
        };
        let (began, overview) = (Instant::now(), "/dashboard/api/overview");
        orlop_tests::eventually("the pods to be counted", || {
            Ok(get(overview)?.1.pointer("/pods/states").map(drop))
        })?;
        println!(
            "dashboard: all pods are counted after {:.1} s; then the overview takes {} ms, a search {}, a page of pods {}",
            began.elapsed().as_secs_f64(),
            get(overview)?.0,
            get("/dashboard/api/search?q=app12")?.0,
            get("/api/v1/pods?limit=50")?.0,
        );
        Ok(())
    }

    /// Measures the cost of sending one change to all nodes.
    fn broadcast(&self, nodes: u32) -> Result<()> {
        const CHANGES: u32 = 20;
        std::thread::sleep(Duration::from_secs(3));
        let (before, told) = (self.used()?, TALLY.told.load(Relaxed));
        for change in 1..=CHANGES {
            let patch = json!({"metadata": {"annotations": {"change": format!("{change:02000}")}}});
            self.call("patch", "/api/v1/namespaces/team-0/services/app0", &patch)?;
            until("events have arrived", &TALLY.told, told + change * nodes)?;
        }
        let (after, took) = (self.used()?, before.at.elapsed());
        println!(
            "a change of 3 kB reaches all nodes in {} ms; {:.0} µs of master CPU per node",
            (took / CHANGES).as_millis(),
            (after.cpu - before.cpu - self.idle * took.as_secs_f64()) / f64::from(CHANGES * nodes) * 1e6,
        );
        Ok(())
    }

    fn death(&self) -> Result<()> {
        let node = self.nodes.first().context("no node")?;
        let pods = u32::try_from(node.pods())?;
        let (bound, started) = (TALLY.bound.load(Relaxed), TALLY.started.load(Relaxed));
        let died = Instant::now();
        node.life.cancel();
        let lost = async {
            let path = format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}&", objects::node_name(0));
            let mut changes = self.wire.watch(&path, None).await?;
            while !String::from_utf8_lossy(&changes.next().await?).contains("NodeStatusUnknown") {}
            anyhow::Ok(Instant::now())
        };
        let lost = self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, lost).await });
        let lost = lost.context("the node does not count as lost")??;
        until("pods are bound", &TALLY.bound, bound + pods)?;
        let placed = lost.elapsed();
        until("pods run", &TALLY.started, started + pods)?;
        println!(
            "a node with {pods} pods dies: it counts as lost after {:.1} s; {:.2} s later all are bound again, after {:.2} s they run",
            (lost - died).as_secs_f64(),
            placed.as_secs_f64(),
            lost.elapsed().as_secs_f64()
        );
        Ok(())
    }

    fn restart(&mut self, nodes: u32) -> Result<()> {
        let peak = self.used()?.peak;
        self.cluster.kill()?;
        orlop_tests::eventually("the nodes to notice", || {
            Ok((TALLY.connected.load(Relaxed) == 0).then_some(()))
        })?;
        let (began, started) = (Instant::now(), TALLY.started.load(Relaxed));
        self.cluster.restart()?;
        self.wire = self.runtime.block_on(self.administrator.connect())?;
        self.deploy()?;
        let (connected, works) = std::thread::scope(|threads| {
            let works = threads
                .spawn(|| until("pods run", &TALLY.started, started + REPLICAS).map(|()| began.elapsed()));
            let connected = until("nodes are connected", &TALLY.connected, nodes).map(|()| began.elapsed());
            anyhow::Ok((connected?, works.join().ok().context("a thread panicked")??))
        })?;
        println!(
            "after kill -9: the API is ready in {:.1} s, all nodes watch again after {:.1} s, a new Deployment runs after {:.1} s",
            self.cluster.time_to_serve().as_secs_f64(),
            connected.as_secs_f64(),
            works.as_secs_f64()
        );
        let (cores, used) = (self.rest()?, self.used()?);
        println!(
            "then {cores:.2} cores, {:.0} MiB resident; at most {:.0} MiB since, and {:.0} before; {} pods were rescheduled unnecessarily",
            used.resident / MIB,
            used.peak / MIB,
            peak / MIB,
            TALLY.started.load(Relaxed) - started - REPLICAS
        );
        Ok(())
    }
}

fn authority(cluster: &Cluster) -> Result<Authority> {
    Authority::open(&cluster.dir().join("data/pki"), (cluster.netns().address(), 6443).into())
}
