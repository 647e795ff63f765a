//! Compares a candidate revision with the active one: counters, and examples of differences.
//!
//! Each adapter looks up the [`Candidate`] of its plugins in the set:
//! - In [`Mode::Shadow`], the active revision decides. The same input goes to the candidate off the hot path, and both
//!   results are reported to [`Comparison`]. If the worker lags, the input is dropped and counted.
//! - In [`Mode::Canary`], the candidate decides the requests, work items or pod classes whose keys
//!   [`Candidate::decides`] selects. If it fails, the active revision is called.
//!
//! The candidate's failures go to the [`Health`](super::health::Health) of its own revision. Only the manager promotes
//! or abandons a candidate; it reads these counters about twice a second.

use super::latency::Latency;
use super::set::ActivePlugin;
pub use orlop_plugin_api::{Example, Numbers, Times};
use orlop_scheduler::framework::Descriptor;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The maximum number of examples per comparison.
pub const EXAMPLES: usize = 10;
/// The hook whose results differ most often and matter least, because they need not change a pod's node.
const SCORE: &str = "score";
/// The maximum number of its examples.
const SCORE_EXAMPLES: usize = 2;
/// The maximum length of an example's text in bytes.
const TEXT: usize = 400;

/// The rollout mode of a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The candidate is called, but its results are only compared.
    Shadow,
    /// The candidate decides a share of the keys.
    Canary {
        /// The share in percent, from 0 to 100.
        percent: u8,
    },
}

/// A revision that is being rolled out.
pub struct Candidate {
    /// The revision.
    pub plugin: Arc<ActivePlugin>,
    /// Its current mode.
    pub mode: Mode,
    /// The comparison that adapters report to. Each mode gets a new one.
    pub comparison: Arc<Comparison>,
    /// A number that is unique among all modes of all candidates in this process.
    pub serial: u64,
}

impl Candidate {
    /// Whether the candidate decides `key`. The result is the same in every process.
    pub fn decides(&self, key: &str) -> bool {
        match self.mode {
            Mode::Shadow => false,
            Mode::Canary { percent } => spread(key) % 100 < u64::from(percent),
        }
    }
}

/// FNV-1a with a final mix, so that similar keys are spread evenly.
fn spread(key: &str) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in key.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^ (hash >> 33)
}

/// The counters for one mode of one candidate. All methods are cheap and may be called from any thread.
pub struct Comparison {
    began: Instant,
    compared: AtomicU64,
    different: AtomicU64,
    dropped: AtomicU64,
    /// No revision is active: the candidate is compared with its absence.
    alone: bool,
    /// The object of the planner that a planner candidate is compared with.
    baseline: Mutex<Option<String>>,
    /// What a scheduler candidate reads, which may differ from what the active revision reads.
    candidate_reads: Option<Descriptor>,
    /// The durations of the active revision's calls that were compared.
    pub active: Latency,
    /// The durations of the candidate's calls.
    pub candidate: Latency,
    by_hook: Mutex<BTreeMap<String, Differences>>,
    /// By hook, or under an empty name if the adapter reports no hooks.
    examples: Mutex<BTreeMap<String, Vec<Example>>>,
}

/// The differences at one hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// The number of inputs with different results.
    pub inputs: u64,
    /// The number of affected nodes, for hooks that are about nodes.
    pub nodes: u64,
}

impl Default for Comparison {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            compared: AtomicU64::new(0),
            different: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            alone: false,
            baseline: Mutex::default(),
            candidate_reads: None,
            active: Latency::default(),
            candidate: Latency::default(),
            by_hook: Mutex::default(),
            examples: Mutex::default(),
        }
    }
}

impl Comparison {
    /// Creates a comparison for a plugin without an active revision.
    pub fn without_active() -> Self {
        Self { alone: true, ..Self::default() }
    }

    /// Sets what a scheduler candidate reads.
    pub fn with_candidate_reads(self, candidate_reads: Option<Descriptor>) -> Self {
        Self { candidate_reads, ..self }
    }

    /// Returns what a scheduler candidate reads, or `None` if that is what the active revision reads.
    pub const fn candidate_reads(&self) -> Option<&Descriptor> {
        self.candidate_reads.as_ref()
    }

    /// Whether no revision is active.
    pub const fn is_without_active(&self) -> bool {
        self.alone
    }

    /// Sets the object that the candidate is compared with.
    pub fn set_baseline(&self, object: Option<String>) {
        *self.baseline.lock() = object;
    }

    /// Returns the object that the candidate is compared with, if the adapter reports it.
    pub fn baseline(&self) -> Option<String> {
        self.baseline.lock().clone()
    }

    /// Records the duration of an active revision's call. It is ignored if no revision is active.
    pub fn time_active(&self, took: Duration) {
        if !self.alone {
            self.active.add(took);
        }
    }

    /// Records equal results.
    pub fn same(&self) {
        self.compared.fetch_add(1, Ordering::Relaxed);
    }

    /// Like [`Comparison::differs`], and also counts the hook and the number of affected nodes.
    pub fn differs_at(&self, hook: &str, nodes: u64, example: impl FnOnce() -> Example) {
        self.count_at(hook, nodes);
        self.record(hook, example);
    }

    /// Records one input, and the aspects in which its results differ. Each aspect is reported like a hook.
    pub fn count_aspects(&self, aspects: Vec<(&str, Option<Example>)>) {
        let is_different = !aspects.is_empty();
        for (aspect, example) in aspects {
            self.count_at(aspect, 0);
            if let Some(example) = example {
                self.keep(aspect, || example);
            }
        }
        self.compared.fetch_add(1, Ordering::Relaxed);
        self.different.fetch_add(u64::from(is_different), Ordering::Relaxed);
    }

    fn count_at(&self, hook: &str, nodes: u64) {
        let mut by_hook = self.by_hook.lock();
        if !by_hook.contains_key(hook) {
            by_hook.insert(hook.to_owned(), Differences::default());
        }
        if let Some(differences) = by_hook.get_mut(hook) {
            differences.inputs += 1;
            differences.nodes += nodes;
        }
    }

    /// Records different results. `example` is called only until the limit of examples is reached.
    pub fn differs(&self, example: impl FnOnce() -> Example) {
        self.record("", example);
    }

    fn record(&self, hook: &str, example: impl FnOnce() -> Example) {
        self.keep(hook, example);
        self.compared.fetch_add(1, Ordering::Relaxed);
        self.different.fetch_add(1, Ordering::Relaxed);
    }

    /// Each hook has its own limit of examples, so that frequent differences at one cannot hide those at another.
    fn keep(&self, hook: &str, example: impl FnOnce() -> Example) {
        let limit = if hook == SCORE { SCORE_EXAMPLES } else { EXAMPLES };
        let mut examples = self.examples.lock();
        if examples.get(hook).map_or(0, Vec::len) < limit {
            let Example { key, active, candidate } = example();
            let example = Example { key: cut(key), active: cut(active), candidate: cut(candidate) };
            examples.entry(hook.to_owned()).or_default().push(example);
        }
    }

    /// An input was not compared, because the worker lags.
    pub fn dropped(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the current counters.
    pub fn numbers(&self) -> Numbers {
        Numbers {
            elapsed: self.began.elapsed(),
            compared: self.compared.load(Ordering::Relaxed),
            different: self.different.load(Ordering::Relaxed),
            dropped: self.dropped.load(Ordering::Relaxed),
            active: times(&self.active),
            candidate: times(&self.candidate),
        }
    }

    /// Returns the differences by hook, if the adapter reports them.
    pub fn by_hook(&self) -> BTreeMap<String, Differences> {
        self.by_hook.lock().clone()
    }

    /// Returns the first inputs with different results, shared evenly among the hooks, with scores last.
    pub fn examples(&self) -> Vec<Example> {
        let by_hook = self.examples.lock();
        let ranked = by_hook.iter().flat_map(|(hook, examples)| {
            examples.iter().enumerate().map(move |(rank, example)| (rank, (hook == SCORE, hook), example))
        });
        let mut shown: Vec<_> = ranked.collect();
        shown.sort_by_key(|(rank, hook, _)| (*rank, *hook));
        shown.truncate(EXAMPLES);
        shown.sort_by_key(|(rank, hook, _)| (*hook, *rank));
        shown.into_iter().map(|(_, _, example)| example.clone()).collect()
    }
}

fn times(latency: &Latency) -> Times {
    Times { count: latency.count(), mean: latency.mean(), p99: latency.quantile(0.99) }
}

fn cut(text: String) -> String {
    if text.len() <= TEXT {
        return text;
    }
    let mut end = TEXT;
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{} …", text.get(..end).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_spread_evenly_and_deterministically() {
        let share = |percent: u64| {
            (0..10_000).filter(|i| spread(&format!("pods/default/web-{i}")) % 100 < percent).count()
        };
        assert!((800..1200).contains(&share(10)), "{}", share(10));
        assert_eq!(share(0), 0);
        assert_eq!(share(100), 10_000);
        assert_eq!(spread("a"), spread("a"));
    }

    #[test]
    fn a_few_examples_are_kept_and_all_are_counted() {
        let comparison = Comparison::default();
        for i in 0..50 {
            let text = "ä".repeat(500);
            let example = || Example { key: i.to_string(), active: text.clone(), candidate: text };
            comparison.differs_at(
                if i % 2 == 0 { "filter" } else { "choice" },
                u64::from(i % 2 == 0) * 3,
                example,
            );
        }
        comparison.same();
        comparison.dropped();
        let numbers = comparison.numbers();
        assert_eq!((numbers.compared, numbers.different, numbers.dropped), (51, 50, 1));
        let examples = comparison.examples();
        assert_eq!(examples.len(), EXAMPLES);
        assert!(examples.iter().all(|e| e.active.len() < 410));
        let by_hook = comparison.by_hook();
        assert_eq!(by_hook["filter"], Differences { inputs: 25, nodes: 75 });
        assert_eq!(by_hook["choice"], Differences { inputs: 25, nodes: 0 });
    }

    #[test]
    fn an_absent_revision_is_not_timed() {
        let (with, without) = (Comparison::default(), Comparison::without_active());
        for comparison in [&with, &without] {
            comparison.time_active(Duration::from_micros(5));
        }
        assert_eq!((with.numbers().active.count, without.numbers().active.count), (1, 0));
    }

    #[test]
    fn frequent_differences_do_not_hide_a_rare_one() {
        let comparison = Comparison::default();
        for (hook, times) in [("score", 500), ("choice", 50), ("filter", 1)] {
            let example =
                || Example { key: hook.to_owned(), active: String::new(), candidate: String::new() };
            (0..times).for_each(|_| comparison.differs_at(hook, 1, example));
        }
        let shown: Vec<String> = comparison.examples().into_iter().map(|example| example.key).collect();
        assert_eq!(shown, [&["choice"; 7][..], &["filter"], &["score"; 2]].concat());
    }
}
