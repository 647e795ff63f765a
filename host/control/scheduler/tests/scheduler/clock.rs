//! Plugins that read the clock: their results expire at the next full minute, and waiting pods are retried.

use crate::scripted::run;
use crate::world::{World, plugins, replica};
use orlop_scheduler::engine::Action;
use orlop_scheduler::framework::{
    Call, Delta, Descriptor, Explanation, ObjectChange, PluginError, Prepared, Reason, Reply, Rows,
    SchedulerPlugin, Stale, Supervised, Synced, is_same_minute,
};
use orlop_scheduler::profile::Enabled;
use orlop_scheduler::reuse::{Path, Reusing, Traced};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The tests begin at 00:00:20.
const START_MILLIS: i64 = 20_000;
/// 00:02:00.
const OPENS_MILLIS: u64 = 120_000;

/// The hook that reads the clock.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Hook {
    PreEnqueue,
    Prepare,
    Filter,
}

/// Admits no pod before [`OPENS_MILLIS`].
struct OpeningHours {
    descriptor: Descriptor,
    hook: Hook,
    now: u64,
    has_read_clock: bool,
    reads: Arc<AtomicU32>,
}

impl OpeningHours {
    fn is_closed(&mut self, hook: Hook) -> bool {
        if hook != self.hook {
            return false;
        }
        self.has_read_clock = true;
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.now < OPENS_MILLIS
    }
}

fn closed() -> Reason {
    Reason { text: "closed".to_owned(), unresolvable: true }
}

impl Supervised for OpeningHours {
    fn set_time(&mut self, unix_millis: u64) -> bool {
        let before = std::mem::replace(&mut self.now, unix_millis);
        !is_same_minute(before, unix_millis) && std::mem::take(&mut self.has_read_clock)
    }

    fn has_read_clock(&self) -> bool {
        self.has_read_clock
    }
}

impl Traced for OpeningHours {
    fn reads(&mut self, _: u32) -> Result<Vec<Path>, PluginError> {
        Ok(Vec::new())
    }
}

impl SchedulerPlugin for OpeningHours {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }
    fn reset(&mut self) -> Result<(), PluginError> {
        Ok(())
    }
    fn sync(&mut self, _: &Delta) -> Result<Synced, PluginError> {
        Ok(Synced::default())
    }
    fn prepare(&mut self, _: u32, _: &[u8]) -> Result<Prepared, PluginError> {
        Ok(Prepared { rejected: self.is_closed(Hook::Prepare).then(closed), ..Prepared::default() })
    }
    fn release(&mut self, _: u32) -> Result<(), PluginError> {
        Ok(())
    }
    fn filter(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        Ok(vec![u64::from(!self.is_closed(Hook::Filter))])
    }
    fn score(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        unreachable!("not declared")
    }
    fn score_raw(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        unreachable!("not declared")
    }
    fn normalize(&mut self, _: u32, _: &[u64], _: &[i64]) -> Result<Vec<u8>, PluginError> {
        unreachable!("not declared")
    }
    fn explain(&mut self, _: u32, _: &[u32]) -> Result<Explanation, PluginError> {
        Ok(Explanation { reasons: vec![closed()], offsets: vec![0, 1], refs: vec![0] })
    }
    fn overlay(&mut self, _: u32, _: &Delta) -> Result<Vec<u64>, PluginError> {
        unreachable!("not declared")
    }
    fn objects(&mut self, _: bool, _: &[ObjectChange]) -> Result<Stale, PluginError> {
        unreachable!("it has no watches")
    }
    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        assert!(matches!(call, Call::PreEnqueue { .. }));
        Ok(Reply::PreEnqueue(self.is_closed(Hook::PreEnqueue).then(|| closed().text)))
    }
}

/// Returns a cluster with the node `a`, and the number of times that the plugin has read the clock.
fn world(hook: Hook) -> (World, Arc<AtomicU32>) {
    let section = json!({"hooks": ["pre-enqueue", "filter"], "events": ["node/update-labels"]});
    let descriptor = Descriptor::from_manifest("OpeningHours", &section).unwrap();
    let reads = Arc::new(AtomicU32::new(0));
    let plugin = OpeningHours { descriptor, hook, now: 0, has_read_clock: false, reads: reads.clone() };

    let mut all = plugins(&[]);
    all.push(Enabled::new(Box::new(Reusing::new(plugin))));
    let mut world = World::new(all, &["a"]);
    world.engine.set_clock(world.now, START_MILLIS);
    (world, reads)
}

#[test]
fn a_waiting_pod_is_placed_at_the_full_minute() {
    for hook in [Hook::PreEnqueue, Hook::Prepare, Hook::Filter] {
        let (mut world, _) = world(hook);
        world.create(replica("web", 1.0), None);

        world.pass(99);
        assert_eq!(world.count("a"), 0, "{hook:?}");
        world.pass(1);
        assert_eq!(world.count("a"), 1, "{hook:?}");
    }
}

#[test]
fn a_result_is_reused_within_its_minute_and_an_idle_scheduler_stops_waking() {
    let (mut world, reads) = world(Hook::Filter);
    world.pass(100);

    for _ in 0..3 {
        world.create(replica("web", 1.0), None);
        world.pass(10);
    }
    assert_eq!((world.count("a"), reads.load(Ordering::Relaxed)), (3, 1));

    world.pass(30);
    assert_eq!((world.engine.next_wakeup(), reads.load(Ordering::Relaxed)), (None, 1));
    world.create(replica("web", 1.0), None);
    world.pass(1);
    assert_eq!((world.count("a"), reads.load(Ordering::Relaxed)), (4, 2));
}

#[test]
fn preemption_is_retried() {
    let (mut world, _) = world(Hook::Filter);
    world.create(replica("low", 10.0), Some("a"));
    let mut urgent = replica("urgent", 10.0);
    urgent["spec"]["priority"] = json!(100);
    world.create(urgent, None);

    let evictions = [0, 40, 99, 100].map(|seconds| {
        let actions = run(&mut world.engine, world.now + Duration::from_secs(seconds));
        actions.iter().filter(|action| matches!(action, Action::Evict { .. })).count()
    });
    assert_eq!(evictions, [0, 0, 0, 1]);
}

#[test]
fn plugins_that_never_read_the_clock_cause_no_wakeup() {
    let mut world = World::new(plugins(&[]), &["a"]);
    world.engine.set_clock(world.now, START_MILLIS);
    world.create(replica("web", 1.0), None);
    world.pass(1);
    assert_eq!((world.count("a"), world.engine.next_wakeup()), (1, None));
}
