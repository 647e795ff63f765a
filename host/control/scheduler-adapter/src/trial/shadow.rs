//! A plugin wrapper that repeats every call on a candidate in another thread.
//!
//! Nothing waits for the candidate. If it falls behind it is out of sync, and the calls that are not compared are
//! counted.

use super::follower::{Follower, answer_of, exact_scores};
use super::{Open, SyncState};
use crate::views::{self, View};
use orlop_plugin_set::comparison::Comparison;
use orlop_scheduler::framework::{
    Call, Choice, Delta, Descriptor, ExactScore, Explanation, ObjectChange, PluginError, Prepared, Reply,
    Rows, SchedulerPlugin, Stale, Subject, Supervised, Synced,
};
use orlop_scheduler::profile::POD_NAME;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of calls in the shadow's queue.
const QUEUE: usize = 4096;
/// The maximum size of the queued calls in bytes. A single call may exceed it.
const WEIGHT: usize = 32 << 20;

/// The minimum interval between comparisons of node choices, each of which costs two calls on all nodes.
const CHOICE_INTERVAL: Duration = Duration::from_millis(10);

type Task = Box<dyn FnOnce(&mut Follower) + Send>;

/// The active revision and its shadow, as one plugin.
pub(crate) struct Shadow {
    active: Box<dyn SchedulerPlugin>,
    /// Declares what either revision reads. The views select the part of each.
    descriptor: Descriptor,
    active_view: View,
    candidate_view: Arc<View>,
    comparison: Arc<Comparison>,
    tasks: SyncSender<(usize, Task)>,
    /// The size of the queued calls in bytes.
    waiting: Arc<AtomicUsize>,
    /// Set by the follower.
    lost: Arc<AtomicBool>,
    /// Also set by the follower.
    needs_name: Arc<AtomicBool>,
    /// The pod fields that each revision has declared or asked for.
    active_fields: Vec<String>,
    candidate_fields: Vec<String>,
    over: Arc<AtomicBool>,
    sync_state: SyncState,
    /// The open classes, which are prepared again after a restart.
    classes: HashMap<u32, Arc<[u8]>>,
    /// The highest pod number so far. The next field is its value when the candidate started, which knows no pod up to
    /// it.
    newest: u64,
    since: u64,
    /// When a choice was last passed on.
    chosen: Option<Instant>,
    /// The expected checksum of the next delta, if there is no active revision to provide it.
    expected: Option<u64>,
    /// The time of the active revision. Each task has it, because the candidate runs later.
    now: Option<u64>,
}

impl Shadow {
    /// Starts the thread, which ends with the shadow.
    pub(crate) fn start(
        active: Box<dyn SchedulerPlugin>,
        comparison: Arc<Comparison>,
        open: Open,
    ) -> std::io::Result<Self> {
        let (tasks, inbox) = sync_channel(QUEUE);
        let (waiting, lost, over) = (Arc::default(), Arc::default(), Arc::default());
        let candidate = comparison.candidate_reads().unwrap_or_else(|| active.descriptor());
        let descriptor = views::widen(active.descriptor(), candidate);
        let mut this = Self {
            active_view: View::new(active.descriptor(), &descriptor),
            candidate_view: Arc::new(View::new(candidate, &descriptor)),
            needs_name: Arc::default(),
            active_fields: active.descriptor().pod_fields.clone(),
            candidate_fields: candidate.pod_fields.clone(),
            descriptor,
            active,
            comparison: comparison.clone(),
            tasks,
            waiting: Arc::clone(&waiting),
            lost: Arc::clone(&lost),
            over: Arc::clone(&over),
            sync_state: SyncState::Following,
            classes: HashMap::new(),
            newest: 0,
            since: 0,
            chosen: None,
            expected: None,
            now: None,
        };
        let follower = Follower::new(open, comparison, lost, this.needs_name.clone());
        thread::Builder::new()
            .name("scheduler-shadow".to_owned())
            .spawn(move || serve(follower, &inbox, &waiting, &over))?;
        this.send(0, Follower::start);
        Ok(this)
    }

    fn send(&mut self, weight: usize, task: impl FnOnce(&mut Follower) + Send + 'static) {
        let now = self.now;
        let task = move |follower: &mut Follower| {
            follower.set_time(now);
            task(follower);
        };

        let before = self.waiting.fetch_add(weight, Ordering::AcqRel);
        let fits = before == 0 || before + weight <= WEIGHT;
        if !fits || self.tasks.try_send((weight, Box::new(task))).is_err() {
            self.waiting.fetch_sub(weight, Ordering::AcqRel);
            self.comparison.dropped();
            self.sync_state = SyncState::Lost(Instant::now());
        }
    }

    /// Compares the active revision's latest scores with the candidate's, including their fractions.
    fn compare_scores<T: Copy + Into<i64>>(
        &mut self,
        class: u32,
        asked: Rows<'_>,
        scores: &[T],
        took: Duration,
    ) {
        let rows = owned(asked);
        let scores = ExactScore::of_call(self.active.details(), scores);
        self.send(128 + 12 * scores.len(), move |follower| {
            follower.score(class, rows.as_deref(), &scores, took, |p, rows| exact_scores(p, class, rows));
        });
    }

    /// Whether the candidate is in sync. If not, a call that would be compared is counted as dropped.
    fn follows(&mut self, compared: bool) -> bool {
        if self.lost.swap(false, Ordering::AcqRel) {
            self.sync_state = SyncState::Lost(Instant::now());
        }
        let follows = self.sync_state == SyncState::Following;
        if !follows && compared {
            self.comparison.dropped();
        }
        follows
    }
}

impl Drop for Shadow {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Release);
    }
}

fn serve(mut follower: Follower, inbox: &Receiver<(usize, Task)>, waiting: &AtomicUsize, over: &AtomicBool) {
    while let Ok((weight, task)) = inbox.recv() {
        if over.load(Ordering::Acquire) {
            return;
        }
        task(&mut follower);
        waiting.fetch_sub(weight, Ordering::AcqRel);
    }
}

fn weight(delta: &Delta) -> usize {
    let entries: usize = delta.dictionaries.iter().flat_map(|d| &d.entries).map(|e| e.len() + 24).sum();
    let lists: usize = delta.list_columns.iter().map(|c| 8 * c.values.len() + 4 * c.offsets.len()).sum();
    let rows = delta.rows.len() * (5 + 8 * delta.s64_columns.len() + 4 * delta.u32_columns.len());
    1024 + entries + lists + rows
}

fn owned(rows: Rows<'_>) -> Option<Vec<u32>> {
    match rows {
        Rows::All => None,
        Rows::Some(rows) => Some(rows.to_vec()),
    }
}

/// Describes a call for users.
fn describe(mut call: Call<'_>) -> String {
    let hook = call.name();
    match call.subject() {
        Subject::Plugin => hook.to_owned(),
        Subject::Pod(pod) => format!("{hook} {}", String::from_utf8_lossy(pod)),
        Subject::Placement(at) => format!("{hook} {}/{} on {}", at.namespace, at.name, at.node),
    }
}

/// Returns the result of a call and its duration.
fn timed<T>(question: impl FnOnce() -> T) -> (T, Duration) {
    let began = Instant::now();
    let answer = question();
    (answer, began.elapsed())
}

impl Supervised for Shadow {
    fn wrapped(&self) -> Option<&dyn Supervised> {
        Some(self.active.as_ref())
    }

    fn wrapped_mut(&mut self) -> Option<&mut dyn Supervised> {
        Some(self.active.as_mut())
    }

    fn names(&mut self, rows: &[u32], name: &dyn Fn(u32) -> Option<Arc<str>>) {
        if self.follows(false) || self.sync_state == SyncState::Resuming {
            let names: Vec<_> = rows.iter().map(|slot| (*slot, name(*slot))).collect();
            self.send(64 + 32 * names.len(), move |follower| follower.learn(names));
        }
    }

    fn expects(&mut self, checksum: &dyn Fn() -> u64) {
        let is_unreported = self.comparison.is_without_active() || !self.active_view.has_all_columns();
        self.expected = is_unreported.then(checksum);
    }

    fn set_time(&mut self, unix_millis: u64) -> bool {
        self.now = Some(unix_millis);
        self.active.set_time(unix_millis)
    }

    fn take_name_request(&mut self) -> bool {
        let of_active = self.active.take_name_request();
        let of_candidate = self.needs_name.swap(false, Ordering::AcqRel);
        if !of_active && !of_candidate {
            return false;
        }

        for (fields, asks) in
            [(&mut self.active_fields, of_active), (&mut self.candidate_fields, of_candidate)]
        {
            if asks && !fields.iter().any(|field| field == POD_NAME) {
                fields.push(POD_NAME.to_owned());
            }
        }
        // The revision that has not asked must not get the name, which could change its results.
        self.active_view.set_pod_fields(&self.active_fields);
        Arc::make_mut(&mut self.candidate_view).set_pod_fields(&self.candidate_fields);
        true
    }

    fn follows_choices(&mut self) -> bool {
        let due = self.chosen.is_none_or(|at| at.elapsed() >= CHOICE_INTERVAL);
        if due && self.follows(false) {
            self.chosen = Some(Instant::now());
            return true;
        }
        false
    }

    fn chosen(&mut self, choice: Choice) {
        let weight = 256 + 8 * choice.others.len() + 8 * choice.totals.len();
        self.send(weight, move |follower| follower.choose(&choice));
    }

    fn needs_full_sync(&mut self) -> bool {
        self.follows(false);
        if self.waiting.load(Ordering::Acquire) > 0 || !self.sync_state.backoff_passed() {
            return self.active.needs_full_sync();
        }
        self.sync_state = SyncState::resumed(self.active.descriptor());
        self.send(0, Follower::start);
        !matches!(self.sync_state, SyncState::Lost(_)) || self.active.needs_full_sync()
    }
}

impl SchedulerPlugin for Shadow {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        self.classes.clear();
        self.since = self.newest;
        if self.follows(false) || self.sync_state == SyncState::Resuming {
            self.sync_state = SyncState::Following;
            self.send(0, Follower::start);
        }
        self.active.reset()
    }

    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        let mut answer = self.active.sync(&self.active_view.delta(delta));
        if let Ok(synced) = &mut answer
            && !self.active_view.has_all_columns()
        {
            synced.checksum = 0;
        }
        let follows = self.follows(false);
        let resumes = self.sync_state == SyncState::Resuming && delta.full;
        if follows || resumes {
            self.sync_state = SyncState::Following;
            let reported = answer.as_ref().map_or(0, |synced| synced.checksum);
            let (copy, expected) = (delta.clone(), self.expected.take().unwrap_or(reported));
            let view = self.candidate_view.clone();
            let expected = if view.has_all_columns() { expected } else { 0 };
            self.send(weight(delta), move |follower| follower.sync(&view.delta(&copy), expected));
        }
        if resumes {
            self.since = self.newest;
            for (class, pod) in self.classes.clone() {
                self.send(pod.len(), move |follower| follower.prepare(class, &pod, None));
            }
        }
        answer
    }

    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        let answer = self.active.prepare(class, &self.active_view.pod(pod));
        let pod: Arc<[u8]> = self.candidate_view.pod(pod).into();
        self.classes.insert(class, pod.clone());
        if self.follows(false) {
            let active = super::or_rejected(match &answer {
                Err(PluginError::Refused { message }) => {
                    Err(PluginError::Refused { message: message.clone() })
                }
                Err(_) => return answer,
                Ok(prepared) => Ok(prepared.clone()),
            })?;
            self.send(1024, move |follower| follower.prepare(class, &pod, Some(&active)));
        }
        answer
    }

    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.classes.remove(&class);
        if self.follows(false) {
            self.send(64, move |follower| follower.release(class));
        }
        self.active.release(class)
    }

    fn filter(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        let (answer, took) = timed(|| self.active.filter(class, asked));
        if let Ok(mask) = &answer
            && self.follows(true)
        {
            let (rows, mask) = (owned(asked), mask.clone());
            let weight = 128 + 8 * mask.len() + rows.as_ref().map_or(0, |r| 4 * r.len());
            self.send(weight, move |follower| follower.filter(class, rows.as_deref(), &mask, took));
        }
        answer
    }

    fn score(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        let (answer, took) = timed(|| self.active.score(class, asked));
        if let Ok(scores) = &answer
            && self.follows(true)
        {
            self.compare_scores(class, asked, scores, took);
        }
        answer
    }

    fn score_raw(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        let (answer, took) = timed(|| self.active.score_raw(class, asked));
        if let Ok(scores) = &answer
            && self.follows(true)
        {
            if self.descriptor.normalize.is_own() {
                let rows = owned(asked);
                let scores = scores.clone();
                self.send(128 + 12 * scores.len(), move |follower| {
                    follower.score(class, rows.as_deref(), &scores, took, |p, rows| p.score_raw(class, rows));
                });
            } else {
                self.compare_scores(class, asked, scores, took);
            }
        }
        answer
    }

    fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        let (answer, took) = timed(|| self.active.normalize(class, feasible, raw));
        if let Ok(scores) = &answer
            && self.follows(true)
        {
            let (feasible, raw, scores) = (feasible.to_vec(), raw.to_vec(), scores.clone());
            self.send(128 + 2 * scores.len() + 8 * raw.len(), move |follower| {
                follower.score(class, None, &scores, took, |p, _| p.normalize(class, &feasible, &raw));
            });
        }
        answer
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        self.active.explain(class, rows)
    }

    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        let (answer, took) = timed(|| self.active.overlay(class, &self.active_view.delta(delta)));
        if self.follows(true) {
            let (copy, active) =
                (self.candidate_view.delta(delta).into_owned(), answer.as_ref().ok().cloned());
            self.send(weight(delta), move |follower| follower.overlay(class, &copy, active.as_deref(), took));
        }
        answer
    }

    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        if self.follows(false) || self.sync_state == SyncState::Resuming {
            let copy = changes.to_vec();
            let weight = copy.iter().map(|c| c.object.len() + 128).sum();
            let view = self.candidate_view.clone();
            self.send(weight, move |follower| follower.objects(full, &view.objects(&copy)));
        }
        self.active.objects(full, &self.active_view.objects(changes))
    }

    fn call(&mut self, mut call: Call<'_>) -> Result<Reply, PluginError> {
        let (reply, took) = timed(|| self.active_view.with_call(call, |call| self.active.call(call)));

        let is_comparable = match call.subject() {
            Subject::Plugin => false,
            Subject::Pod(_) => true,
            Subject::Placement(at) => {
                self.newest = self.newest.max(at.pod);
                at.pod > self.since
            }
        };
        if is_comparable && self.follows(true) {
            let description = describe(call);
            let active = answer_of(&reply);
            let deferred = self.candidate_view.with_call(call, |call| call.defer());
            self.send(1024, move |follower| follower.compare(&description, active, took, deferred));
        }

        reply
    }
}
