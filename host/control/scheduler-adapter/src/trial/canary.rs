//! A canary that decides its share of the pod classes, alongside the active revision.
//!
//! Both revisions receive all updates, and the active one also prepares every class, so that it can take over
//! immediately if the candidate fails. For the candidate's classes, the scheduler is told to skip nothing, because the
//! revisions may disagree on that. Calls that the deciding revision skips are answered here.

mod routing;

use super::{Open, SyncState, entries, implied_mask, implied_scores, or_rejected};
use orlop_plugin_set::comparison::Comparison;
use orlop_scheduler::framework::{
    Call, Delta, Descriptor, Details, Explanation, ObjectChange, PluginError, Prepared, Reply, Rows,
    SchedulerPlugin, Stale, Supervised, Synced,
};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

/// A class that the candidate decides about.
struct Class {
    pod: Arc<[u8]>,
    active: Prepared,
    /// `None` if the candidate has not prepared the class.
    candidate: Option<Prepared>,
}

/// Returns whether the candidate decides a pod, given its fields.
pub(crate) type Decides = Box<dyn Fn(&str) -> bool + Send>;

/// The active revision and its canary, as one plugin.
pub(crate) struct Canary {
    active: Box<dyn SchedulerPlugin>,
    candidate: Option<Box<dyn SchedulerPlugin>>,
    open: Open,
    decides: Decides,
    comparison: Arc<Comparison>,
    sync_state: SyncState,
    /// Whether the scheduler still holds results of a candidate that has since failed.
    outdated: bool,
    classes: HashMap<u32, Class>,
    slots: usize,
    /// The pods that the candidate is holding in Permit.
    waiting: BTreeSet<u64>,
    newest: u64,
    since: u64,
    /// The expected checksum of the next delta, if there is no active revision to provide it.
    expected: Option<u64>,
    /// Those of the revision that has decided the latest call.
    details: Details,
    /// The time, for a candidate that is opened later.
    now: Option<u64>,
}

impl Canary {
    pub(crate) fn new(
        active: Box<dyn SchedulerPlugin>,
        comparison: Arc<Comparison>,
        open: Open,
        decides: Decides,
    ) -> Self {
        let candidate = open().ok();
        let sync_state =
            if candidate.is_some() { SyncState::Following } else { SyncState::Lost(Instant::now()) };
        Self {
            active,
            candidate,
            open,
            decides,
            comparison,
            sync_state,
            outdated: false,
            classes: HashMap::new(),
            slots: 0,
            waiting: BTreeSet::new(),
            newest: 0,
            since: 0,
            expected: None,
            details: Details::default(),
            now: None,
        }
    }

    fn is_mine(&self, pod: &[u8]) -> bool {
        std::str::from_utf8(pod).is_ok_and(|pod| (self.decides)(pod))
    }

    /// The active revision takes over all classes.
    fn lose(&mut self) {
        self.candidate = None;
        self.sync_state = SyncState::Lost(Instant::now());
        for class in self.classes.values_mut() {
            self.outdated |= class.candidate.take().is_some();
        }
    }

    /// Calls the candidate. Returns `None` if it fails or is out of sync. A refusal is a valid result.
    fn try_candidate<T>(
        &mut self,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Option<Result<T, PluginError>> {
        if self.sync_state != SyncState::Following {
            return None;
        }
        self.tell(question)
    }

    /// Like [`Self::try_candidate`], but also while the candidate is resuming.
    fn tell<T>(
        &mut self,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Option<Result<T, PluginError>> {
        match question(self.candidate.as_mut()?.as_mut()) {
            Err(error) if !error.keeps_instance() => {
                self.lose();
                None
            }
            answer => Some(answer),
        }
    }

    /// Calls the revision that decides a class. `unasked` gives the result if that revision skips the call, and
    /// `faulty` detects results that the scheduler would reject.
    fn about<T>(
        &mut self,
        id: u32,
        unasked: impl Fn(&Prepared) -> Option<T>,
        faulty: impl FnOnce(&T) -> Option<String>,
        question: impl Fn(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        self.details = Details::default();
        let mut details = None;
        let mut left_out = None;
        if let Some(class) = self.classes.get(&id) {
            let began = Instant::now();
            let known = class.candidate.as_ref().map(&unasked);
            left_out = unasked(&class.active);
            let answer = match known {
                None => None,
                Some(Some(answer)) => Some(Ok(answer)),
                Some(None) => self.try_candidate(|plugin| {
                    let answer = question(plugin)?;
                    details = plugin.details().cloned();
                    match faulty(&answer) {
                        None => Ok(answer),
                        Some(violation) => Err(plugin.reject_output(violation)),
                    }
                }),
            };
            if let Some(Ok(answer)) = answer {
                self.comparison.candidate.add(began.elapsed());
                self.details = details.unwrap_or_default();
                return Ok(answer);
            }
        }
        if let Some(answer) = left_out {
            return Ok(answer);
        }
        let began = Instant::now();
        let answer = question(self.active.as_mut());
        self.comparison.time_active(began.elapsed());
        self.details = self.active.details().cloned().unwrap_or_default();
        answer
    }

    /// Prepares stale classes again on the revisions that skipped them.
    fn renew(&mut self, active: &Stale, candidate: &Stale) -> Result<(), PluginError> {
        let outdated = |(id, class): (&u32, &Class)| {
            let of_active = active.names(*id) && class.active.until_stale;
            let of_candidate = candidate.names(*id)
                && class.candidate.as_ref().is_some_and(|candidate| candidate.until_stale);
            (of_active || of_candidate).then(|| (*id, class.pod.clone(), of_active, of_candidate))
        };
        let outdated: Vec<_> = self.classes.iter().filter_map(outdated).collect();
        for (id, pod, of_active, of_candidate) in outdated {
            let active = match of_active {
                true => Some(or_rejected(self.active.prepare(id, &pod))?),
                false => None,
            };
            let candidate = of_candidate.then(|| self.introduce(id, &pod));
            let Some(class) = self.classes.get_mut(&id) else { continue };
            class.active = active.unwrap_or_else(|| class.active.clone());
            class.candidate = candidate.unwrap_or_else(|| class.candidate.clone());
        }
        Ok(())
    }

    fn introduce(&mut self, id: u32, pod: &[u8]) -> Option<Prepared> {
        self.try_candidate(|plugin| or_rejected(plugin.prepare(id, pod)))?.ok()
    }

    fn count(&self, rows: Rows<'_>) -> usize {
        match rows {
            Rows::All => self.slots,
            Rows::Some(rows) => rows.len(),
        }
    }
}

fn wrong_mask(mask: &[u64], rows: usize) -> Option<String> {
    let words = mask.len();
    (words != rows.div_ceil(64)).then(|| format!("a mask of {words} words for {rows} nodes"))
}

fn wrong_count(found: usize, rows: usize) -> Option<String> {
    (found != rows).then(|| format!("{found} scores for {rows} nodes"))
}

impl Supervised for Canary {
    fn wrapped(&self) -> Option<&dyn Supervised> {
        Some(self.active.as_ref())
    }

    fn wrapped_mut(&mut self) -> Option<&mut dyn Supervised> {
        Some(self.active.as_mut())
    }

    fn invalid_score(&mut self, class: u32, message: String) -> PluginError {
        if self.classes.get(&class).is_none_or(|class| class.candidate.is_none()) {
            return self.active.invalid_score(class, message);
        }
        // The active revision did not fail, and decides about the pod's next attempt.
        self.tell::<()>(|candidate| Err(candidate.reject_output(message.clone())));
        PluginError::Refused { message: format!("its canary returned {message}") }
    }

    fn details(&self) -> Option<&Details> {
        let of_candidate = self.candidate.as_ref().and_then(|candidate| candidate.details());
        self.active.details().or(of_candidate).map(|_| &self.details)
    }

    fn take_name_request(&mut self) -> bool {
        self.candidate.as_mut().is_some_and(|it| it.take_name_request()) | self.active.take_name_request()
    }

    fn expects(&mut self, checksum: &dyn Fn() -> u64) {
        self.expected = self.comparison.is_without_active().then(checksum);
    }

    fn set_time(&mut self, unix_millis: u64) -> bool {
        self.now = Some(unix_millis);
        self.candidate.as_mut().is_some_and(|it| it.set_time(unix_millis)) | self.active.set_time(unix_millis)
    }

    fn has_read_clock(&self) -> bool {
        self.candidate.as_ref().is_some_and(|it| it.has_read_clock()) || self.active.has_read_clock()
    }

    fn needs_full_sync(&mut self) -> bool {
        let mut resumes = false;
        if self.sync_state.backoff_passed() {
            self.candidate = (self.open)().ok().filter(|plugin| plugin.admits());
            if let Some((candidate, now)) = self.candidate.as_mut().zip(self.now) {
                candidate.set_time(now);
            }
            resumes = self.candidate.is_some();
            self.sync_state = match &self.candidate {
                Some(candidate) => SyncState::resumed(candidate.descriptor()),
                None => SyncState::Lost(Instant::now()),
            };
        }
        std::mem::take(&mut self.outdated) | resumes | self.active.needs_full_sync()
    }
}

impl SchedulerPlugin for Canary {
    fn descriptor(&self) -> &Descriptor {
        self.active.descriptor()
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        self.classes.clear();
        self.outdated = false;
        self.since = self.newest;
        if !matches!(self.sync_state, SyncState::Lost(_)) {
            self.sync_state = SyncState::Following;
            if !matches!(self.try_candidate(|plugin| plugin.reset()), Some(Ok(()))) {
                self.lose();
            }
        }
        self.active.reset()
    }

    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        self.slots = delta.slots as usize;
        let mut synced = self.active.sync(delta)?;
        let resumes = self.sync_state == SyncState::Resuming && delta.full;
        if resumes {
            self.sync_state = SyncState::Following;
        }
        let expected = self.expected.take().unwrap_or(synced.checksum);
        let reported = self.try_candidate(|plugin| {
            let synced = plugin.sync(delta)?;
            if synced.checksum != 0 && expected != 0 && synced.checksum != expected {
                return Err(plugin.reject_output("the checksum of its mirror is wrong".to_owned()));
            }
            Ok(synced)
        });
        let of_candidate = reported.and_then(Result::ok).map_or(Stale::Nothing, |candidate| candidate.stale);
        self.renew(&synced.stale, &of_candidate)?;
        synced.stale = both(synced.stale, of_candidate);
        if std::mem::take(&mut self.outdated) {
            synced.stale = Stale::Everything;
        }
        if resumes {
            self.since = self.newest;
            let pods: Vec<_> = self.classes.iter().map(|(id, class)| (*id, class.pod.clone())).collect();
            for (id, pod) in pods {
                let prepared = self.introduce(id, &pod);
                if let Some(class) = self.classes.get_mut(&id) {
                    class.candidate = prepared;
                }
            }
        }
        Ok(synced)
    }

    fn prepare(&mut self, id: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        if !self.is_mine(pod) {
            return self.active.prepare(id, pod);
        }
        let active = or_rejected(self.active.prepare(id, pod))?;
        let candidate = self.introduce(id, pod);
        self.classes.insert(id, Class { pod: pod.into(), active, candidate });
        let reads_objects = !self.descriptor().watches.is_empty();
        Ok(Prepared { reads_objects, ..Prepared::default() })
    }

    fn release(&mut self, id: u32) -> Result<(), PluginError> {
        if self.classes.remove(&id).is_some_and(|class| class.candidate.is_some()) {
            self.try_candidate(|plugin| plugin.release(id));
        }
        self.active.release(id)
    }

    fn filter(&mut self, id: u32, asked: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        let rows = self.count(asked);
        self.about(id, |p| implied_mask(p, rows), |mask| wrong_mask(mask, rows), |p| p.filter(id, asked))
    }

    fn score(&mut self, id: u32, asked: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        let rows = self.count(asked);
        let faulty = |scores: &Vec<u8>| wrong_count(scores.len(), rows);
        self.about(id, |p| implied_scores(p, rows), faulty, |p| p.score(id, asked))
    }

    fn score_raw(&mut self, id: u32, asked: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        let rows = self.count(asked);
        let faulty = |scores: &Vec<i64>| wrong_count(scores.len(), rows);
        self.about(id, |p| implied_scores(p, rows), faulty, |p| p.score_raw(id, asked))
    }

    fn normalize(&mut self, id: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        let slots = self.count(Rows::All);
        let faulty = |scores: &Vec<u8>| wrong_count(scores.len(), slots);
        self.about(id, |p| implied_scores(p, slots), faulty, |p| p.normalize(id, feasible, raw))
    }

    fn explain(&mut self, id: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        let unasked = |prepared: &Prepared| {
            let reason = prepared.rejected.clone();
            let each = u32::from(reason.is_some());
            let unasked = prepared.skip_filter || reason.is_some();
            unasked.then(|| Explanation {
                reasons: reason.into_iter().collect(),
                offsets: (0..=u32::try_from(rows.len()).unwrap_or(0)).map(|row| row * each).collect(),
                refs: vec![0; rows.len() * each as usize],
            })
        };
        self.about(id, unasked, |_| None, |p| p.explain(id, rows))
    }

    fn overlay(&mut self, id: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        let rows = delta.rows.len();
        if !delta.dictionaries.is_empty() {
            // The revision that is not called must also receive the new entries.
            let entries = entries(delta, self.slots);
            self.active.sync(&entries)?;
            self.try_candidate(|plugin| plugin.sync(&entries));
        }
        let delta = &Delta { dictionaries: Vec::new(), ..delta.clone() };
        self.about(id, |p| implied_mask(p, rows), |mask| wrong_mask(mask, rows), |p| p.overlay(id, delta))
    }

    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        let stale = self.active.objects(full, changes)?;
        let reported = self.tell(|plugin| plugin.objects(full, changes));
        let of_candidate = reported.and_then(Result::ok).unwrap_or_default();
        self.renew(&stale, &of_candidate)?;
        Ok(both(stale, of_candidate))
    }

    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        self.route(call)
    }
}

fn both(a: Stale, b: Stale) -> Stale {
    match (a, b) {
        (Stale::Nothing, other) | (other, Stale::Nothing) => other,
        (Stale::Classes(mut a), Stale::Classes(b)) => {
            a.extend(b);
            Stale::Classes(a)
        }
        _ => Stale::Everything,
    }
}
