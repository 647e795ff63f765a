//! A scheduler plugin is exchanged without end while pods come and go.

use crate::fixture::Guard;
use crate::{Cluster, Fleet, TIMEOUT, eventually};
use anyhow::{Context, Result, ensure};
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Pods that are there at the same time.
const WINDOW: usize = 100;
/// Nodes that they are bound to.
const NODES: usize = 4;

/// How a plugin is exchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exchange {
    /// Between two revisions: the other one is on standby.
    Back,
    /// For a build that was never there: it is fetched, compiled, linked and tested.
    New,
}

/// What the server is at a moment.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// Resident memory, in KiB.
    pub resident: u64,
    /// Threads.
    pub threads: u64,
}

impl Figures {
    /// # Errors
    /// Where the server does not run.
    pub fn of(c: &Cluster) -> Result<Self> {
        let status = fs::read_to_string(format!("/proc/{}/status", c.pid().context("no server runs")?))?;
        let number = |field: &str| -> Result<u64> {
            let line = status.lines().find(|l| l.starts_with(field)).context("no such field")?;
            Ok(line.split_whitespace().nth(1).context("no value")?.parse()?)
        };
        Ok(Self { resident: number("VmRSS:")?, threads: number("Threads:")? })
    }
}

/// What came of it.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// How long it took.
    pub took: Duration,
    /// Pods that were made, all of which were bound.
    pub pods: usize,
    /// Before the first exchange.
    pub before: Figures,
    /// After [`warm`] of them.
    pub warm: Figures,
    /// After the last exchange.
    pub after: Figures,
}

/// After how many of so many exchanges growth is measured from: first code and caches are got ready.
#[must_use]
pub fn warm(count: usize) -> usize {
    (count / 10).max(50).min(count)
}

/// A fleet with two revisions of the plugin `guard`, of which the second decides.
///
/// # Errors
/// Where it does not start.
pub fn fleet() -> Result<Fleet> {
    let fleet = Fleet::start(NODES)?;
    fleet.install("Guard", &Guard::default().build()?)?;
    fleet.roll_out(&Guard { version: 2, ..Guard::default() }, json!(null))?;
    fleet.until("activeRevision", "2")?;
    Ok(fleet)
}

/// Exchanges the plugin so many times, and has pods made, bound and deleted meanwhile.
///
/// # Errors
/// Where an exchange or a pod is lost.
pub fn run(fleet: &Fleet, exchange: Exchange, count: usize) -> Result<Outcome> {
    let before = Figures::of(&fleet.cluster)?;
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
                at_warm = Figures::of(&fleet.cluster)?;
            }
        }
        over.store(true, Ordering::Release);
        Ok((begin.elapsed(), at_warm, Figures::of(&fleet.cluster)?))
    };
    let (pods, (took, warm, after)) =
        fleet.runtime.block_on(async { tokio::try_join!(load(fleet, &over), exchanges) })?;
    Ok(Outcome { took, pods, before, warm, after })
}

/// Makes, awaits and deletes pods until it is `over`; says how many.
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

/// To the other of two revisions.
async fn back(fleet: &Fleet, i: usize) -> Result<()> {
    let wanted = 2 - i % 2;
    let spec = json!({ "revision": wanted });
    exchange(fleet, spec, |status| status["activeRevision"] == wanted)
        .await
        .with_context(|| format!("reload {i}"))
}

/// To a build that was never there.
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
        ensure!(Instant::now() < end, "it did not happen: {}; {}", plugin.data, fleet.cluster.log_tail());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// What the instances of each scheduler plugin weigh, in bytes.
///
/// # Errors
/// Where the metrics cannot be had.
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

/// Waits until the server has at most `growth` KiB more than it had when it was warm: the allocator gives back with a
/// delay.
///
/// # Errors
/// Where it keeps more.
pub fn settle(fleet: &Fleet, outcome: &Outcome, growth: u64) -> Result<Figures> {
    let limit = outcome.warm.resident + growth;
    let mut last = outcome.after;
    eventually(&format!("at most {limit} KiB resident"), || {
        last = Figures::of(&fleet.cluster)?;
        Ok((last.resident <= limit).then_some(last))
    })
    .with_context(|| format!("{last:?} of {outcome:?}"))
}
