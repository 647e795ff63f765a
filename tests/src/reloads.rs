//! Reloads a scheduler plugin repeatedly while pods are created and deleted.

use crate::fixture::Guard;
use crate::{Cluster, Fleet, Options, TIMEOUT, eventually};
use anyhow::{Context, Result, ensure};
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Number of pods that exist at the same time.
const WINDOW: usize = 100;
/// Number of nodes that the pods are bound to.
const NODES: usize = 4;

/// How a plugin is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exchange {
    /// Switch between two revisions; the inactive one is on standby.
    Back,
    /// Switch to a new build, which is fetched, compiled, linked and tested.
    New,
}

/// A snapshot of the server's resource usage.
#[derive(Clone, Copy, Debug)]
pub struct ResourceUsage {
    /// Resident memory, in KiB.
    pub resident: u64,
    /// Threads.
    pub threads: u64,
}

impl ResourceUsage {
    /// # Errors
    /// If the server is not running.
    pub fn of(c: &Cluster) -> Result<Self> {
        let status =
            fs::read_to_string(format!("/proc/{}/status", c.pid().context("the server is not running")?))?;
        let number = |field: &str| -> Result<u64> {
            let line = status.lines().find(|l| l.starts_with(field)).context("no such field")?;
            Ok(line.split_whitespace().nth(1).context("no value")?.parse()?)
        };
        Ok(Self { resident: number("VmRSS:")?, threads: number("Threads:")? })
    }
}

/// The result of a run.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// How long it took.
    pub took: Duration,
    /// Number of pods created, all of which were bound.
    pub pods: usize,
    /// Before the first reload.
    pub before: ResourceUsage,
    /// After [`warm`] reloads.
    pub warm: ResourceUsage,
    /// After the last reload.
    pub after: ResourceUsage,
}

/// Returns how many of `count` reloads warm up code and caches before growth is measured.
#[must_use]
pub fn warm(count: usize) -> usize {
    (count / 10).max(50).min(count)
}

/// Starts a fleet with two revisions of the plugin `guard`, of which the second is active.
///
/// # Errors
/// If the fleet does not start.
pub fn fleet() -> Result<Fleet> {
    // The benchmark reports on `orlop server`.
    let cluster = Cluster::start_with(Options { without_image: true, ..Options::default() })?;
    let fleet = Fleet::on(cluster, NODES)?;
    fleet.install("Guard", &Guard::default().build()?)?;
    fleet.roll_out(&Guard { version: 2, ..Guard::default() }, json!(null))?;
    fleet.until("activeRevision", "2")?;
    Ok(fleet)
}

/// Reloads the plugin `count` times while pods are created, bound and deleted.
///
/// # Errors
/// If a reload or a pod is lost.
pub fn run(fleet: &Fleet, exchange: Exchange, count: usize) -> Result<Outcome> {
    let before = ResourceUsage::of(&fleet.cluster)?;
    let over = AtomicBool::new(false);
    let exchanges = async {
        let begin = Instant::now();
        let mut at_warm = before;
        for i in 1..=count {
            match exchange {
                Exchange::Back => back(fleet, i).await?,
                Exchange::New => new(fleet, i).await?,
            }
            if i == warm(count) {
                at_warm = ResourceUsage::of(&fleet.cluster)?;
            }
        }
        over.store(true, Ordering::Release);
        Ok((begin.elapsed(), at_warm, ResourceUsage::of(&fleet.cluster)?))
    };
    let (pods, (took, warm, after)) =
        fleet.runtime.block_on(async { tokio::try_join!(load(fleet, &over), exchanges) })?;
    Ok(Outcome { took, pods, before, warm, after })
}

/// Creates, awaits and deletes pods until `over` is set. Returns their number.
async fn load(fleet: &Fleet, over: &AtomicBool) -> Result<usize> {
    let mut there = VecDeque::new();
    let mut count = 0_usize;
    while !over.load(Ordering::Acquire) {
        let name = format!("load-{count}");
        fleet.create(&name, &format!("{}", count % 7)).await?;
        there.push_back(name);
        count += 1;
        if there.len() > WINDOW
            && let Some(oldest) = there.pop_front()
        {
            fleet.bound(&oldest).await?;
            fleet.pods().delete(&oldest, &DeleteParams::default()).await?;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for name in &there {
        fleet.bound(name).await?;
        fleet.pods().delete(name, &DeleteParams::default()).await?;
    }
    Ok(count)
}

/// Switches to the other of two revisions.
async fn back(fleet: &Fleet, i: usize) -> Result<()> {
    let wanted = 2 - i % 2;
    let spec = json!({ "revision": wanted });
    exchange(fleet, spec, |status| status["activeRevision"] == wanted)
        .await
        .with_context(|| format!("reload {i}"))
}

/// Switches to a new build.
async fn new(fleet: &Fleet, i: usize) -> Result<()> {
    let version = u32::try_from(1000 + i)?;
    let file = fleet.cluster.dir().join(format!("guard-{version}.wasm"));
    fs::write(&file, Guard { version, ..Guard::default() }.build()?)?;
    let before = fleet.plugins().get("guard").await?;
    let digest = before.data["status"]["activeDigest"].clone();
    let spec = json!({ "revision": null, "digest": null, "source": { "inline": null, "file": file } });
    let there = |status: &Value| status["state"] == "Active" && status["activeDigest"] != digest;
    exchange(fleet, spec, there).await.with_context(|| format!("build {i}"))?;
    Ok(fs::remove_file(&file)?)
}

async fn exchange(fleet: &Fleet, spec: Value, there: impl Fn(&Value) -> bool) -> Result<()> {
    let plugins = fleet.plugins();
    let patch = Patch::Merge(json!({ "spec": spec }));
    plugins.patch("guard", &PatchParams::default(), &patch).await?;
    let end = Instant::now() + TIMEOUT;
    loop {
        let plugin = plugins.get("guard").await?;
        if plugin.data.get("status").is_some_and(&there) {
            return Ok(());
        }
        ensure!(Instant::now() < end, "timed out: {}; {}", plugin.data, fleet.cluster.log_tail());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Returns the memory of each scheduler plugin's instances, in bytes.
///
/// # Errors
/// If the metrics cannot be fetched.
pub fn weights(c: &Cluster) -> Result<BTreeMap<String, u64>> {
    let metrics = c.kubectl(&["get", "--raw", "/metrics"])?;
    let lines = metrics.lines().filter(|l| l.starts_with("orlop_plugin_memory_bytes"));
    let of = |line: &str| {
        let (labels, bytes) = line.rsplit_once(' ')?;
        let plugin = labels.split("plugin=\"").nth(1)?.split('"').next()?;
        labels.contains("kind=\"scheduler\"").then_some((plugin.to_owned(), bytes.parse().ok()?))
    };
    Ok(lines.filter_map(of).collect())
}

/// Waits until the server uses at most `growth` KiB more than after the warm-up, because the allocator releases memory
/// with a delay.
///
/// # Errors
/// If the server keeps more memory.
pub fn settle(fleet: &Fleet, outcome: &Outcome, growth: u64) -> Result<ResourceUsage> {
    let limit = outcome.warm.resident + growth;
    let mut last = outcome.after;
    eventually(&format!("at most {limit} KiB resident"), || {
        last = ResourceUsage::of(&fleet.cluster)?;
        Ok((last.resident <= limit).then_some(last))
    })
    .with_context(|| format!("{last:?} of {outcome:?}"))
}
