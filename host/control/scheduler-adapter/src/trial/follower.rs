//! The shadow's thread, which calls the candidate and compares the results.

mod choice;

use super::{Open, bit, entries, implied_mask, implied_scores, or_rejected};
use orlop_plugin_set::comparison::{Comparison, Example};
use orlop_scheduler::framework::{
    Delta, ExactScore, Hooks, Normalize, ObjectChange, PluginError, Prepared, Rows, SchedulerPlugin, Stale,
};
use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A class as the candidate knows it.
struct Class {
    pod: Arc<[u8]>,
    prepared: Prepared,
}

/// A result of the active revision, or `None` if it failed. The inner error is the plugin's own refusal message.
pub(super) type Answer<T> = Option<Result<T, String>>;

/// Converts a call result to an [`Answer`].
pub(super) fn answer_of<T: Clone>(answer: &Result<T, PluginError>) -> Answer<T> {
    match answer {
        Ok(answer) => Some(Ok(answer.clone())),
        Err(PluginError::Refused { message }) => Some(Err(message.clone())),
        Err(_) => None,
    }
}

/// The candidate on the shadow's thread.
pub(super) struct Follower {
    open: Open,
    plugin: Option<Box<dyn SchedulerPlugin>>,
    comparison: Arc<Comparison>,
    /// Signals the scheduling thread that the candidate is out of sync.
    lost: Arc<AtomicBool>,
    /// Signals that the candidate has asked for the names of pods.
    needs_name: Arc<AtomicBool>,
    classes: HashMap<u32, Class>,
    slots: usize,
    live: Vec<u64>,
    /// Names of nodes, by slot.
    names: HashMap<u32, Arc<str>>,
}

impl Follower {
    pub(super) fn new(
        open: Open,
        comparison: Arc<Comparison>,
        lost: Arc<AtomicBool>,
        needs_name: Arc<AtomicBool>,
    ) -> Self {
        Self {
            open,
            plugin: None,
            comparison,
            lost,
            needs_name,
            classes: HashMap::new(),
            slots: 0,
            live: Vec::new(),
            names: HashMap::new(),
        }
    }

    /// Starts a fresh instance.
    pub(super) fn start(&mut self) {
        self.plugin = None;
        self.classes.clear();
        self.live.clear();
        self.plugin = (self.open)().ok().filter(|plugin| plugin.admits());
        self.lost.store(self.plugin.is_none(), Ordering::Release);
    }

    /// Sets the time of the active revision's call. If the candidate's results have expired, its classes are prepared
    /// again.
    pub(super) fn set_time(&mut self, now: Option<u64>) {
        if !self.plugin.as_mut().zip(now).is_some_and(|(plugin, now)| plugin.set_time(now)) {
            return;
        }

        let classes: Vec<_> = self.classes.iter().map(|(id, class)| (*id, class.pod.clone())).collect();
        for (id, pod) in classes {
            self.release(id);
            self.prepare(id, &pod, None);
        }
    }

    /// Calls the candidate unless it is out of sync.
    fn ask<T>(
        &mut self,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Answer<T> {
        let answer = question(self.plugin.as_mut()?.as_mut());
        if matches!(answer, Err(PluginError::NeedsName)) {
            self.needs_name.store(true, Ordering::Release);
            return None;
        }

        let answer = answer_of_owned(answer);
        if answer.is_none() {
            self.plugin = None;
            self.lost.store(true, Ordering::Release);
        }
        answer
    }

    /// Makes a call whose result is not compared.
    pub(super) fn tell<T>(
        &mut self,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) {
        self.ask(question);
    }

    /// Repeats a call about a pod and compares the result with the active revision's.
    pub(super) fn compare<T: PartialEq + Debug>(
        &mut self,
        what: &str,
        active: Answer<T>,
        took: Duration,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) {
        let began = Instant::now();
        let (Some(candidate), Some(active)) = (self.ask(question), active) else { return };
        self.time(took, began);
        if active == candidate {
            self.comparison.same();
        } else {
            let hook = what.split(' ').next().unwrap_or_default();
            self.comparison.differs_at(hook, 0, || Example {
                key: what.to_owned(),
                active: say(&active),
                candidate: say(&candidate),
            });
        }
    }

    /// Applies a delta. `expected` is the resulting checksum, or 0 if it is unknown.
    pub(super) fn sync(&mut self, delta: &Delta, expected: u64) {
        self.mirror(delta);
        let stale = self.ask(|plugin| {
            let synced = plugin.sync(delta)?;
            if synced.checksum != 0 && expected != 0 && synced.checksum != expected {
                return Err(plugin.reject_output("the checksum of its mirror is wrong".to_owned()));
            }
            Ok(synced.stale)
        });
        self.renew(stale);
    }

    pub(super) fn objects(&mut self, full: bool, changes: &[ObjectChange]) {
        let stale = self.ask(|plugin| plugin.objects(full, changes));
        self.renew(stale);
    }

    /// Prepares the stale classes that the candidate skipped again.
    fn renew(&mut self, stale: Answer<Stale>) {
        let Some(Ok(stale)) = stale else { return };
        let outdated = |(id, class): (&u32, &Class)| {
            (class.prepared.until_stale && stale.names(*id)).then(|| (*id, class.pod.clone()))
        };
        let outdated: Vec<_> = self.classes.iter().filter_map(outdated).collect();
        for (id, pod) in outdated {
            let answer = self.ask(|plugin| or_rejected(plugin.prepare(id, &pod)));
            if let (Some(Ok(prepared)), Some(class)) = (answer, self.classes.get_mut(&id)) {
                class.prepared = prepared;
            }
        }
    }

    fn mirror(&mut self, delta: &Delta) {
        if delta.full {
            self.live.clear();
        }
        self.slots = delta.slots as usize;
        self.live.resize(self.slots.div_ceil(64), 0);
        for (i, slot) in delta.rows.iter().enumerate() {
            let slot = *slot as usize;
            if let Some(word) = self.live.get_mut(slot / 64) {
                let mask = 1 << (slot % 64);
                *word = if bit(&delta.live, i) { *word | mask } else { *word & !mask };
            }
        }
    }

    /// Prepares a class. Hooks that only one revision skips are compared here, because the scheduler will not call
    /// them.
    pub(super) fn prepare(&mut self, id: u32, pod: &Arc<[u8]>, active: Option<&Prepared>) {
        let Some(Ok(prepared)) = self.ask(|plugin| or_rejected(plugin.prepare(id, pod))) else { return };
        self.classes.insert(id, Class { pod: pod.clone(), prepared });
        let (Some(active), slots) = (active, self.slots) else { return };
        let Some(declared) = self.plugin.as_ref().map(|p| (p.descriptor().hooks, p.descriptor().normalize))
        else {
            return;
        };
        if declared.0.has(Hooks::FILTER)
            && let Some(mask) = implied_mask(active, slots)
        {
            self.filter(id, None, &mask, Duration::ZERO);
        }
        if declared.0.has(Hooks::SCORE) && active.skip_score && active.rejected.is_none() {
            match declared.1 {
                Normalize::None | Normalize::Default | Normalize::Reverse => {
                    let zeros = vec![ExactScore::default(); slots];
                    self.score(id, None, &zeros, Duration::ZERO, |p, rows| exact_scores(p, id, rows));
                }
                // These scores need the feasible set, so they are computed at node selection.
                Normalize::WholeSet => {}
                Normalize::Custom => {
                    self.score(id, None, &vec![0; slots], Duration::ZERO, |p, rows| p.score_raw(id, rows))
                }
            }
        }
    }

    pub(super) fn release(&mut self, id: u32) {
        if self.classes.remove(&id).is_some() {
            self.tell(|plugin| plugin.release(id));
        }
    }

    pub(super) fn filter(&mut self, id: u32, rows: Option<&[u32]>, active: &[u64], took: Duration) {
        let Some(class) = self.classes.get(&id) else { return };
        let count = rows.map_or(self.slots, <[u32]>::len);
        let began = Instant::now();
        let mask = match implied_mask(&class.prepared, count) {
            Some(mask) => mask,
            None => {
                let asked = rows.map_or(Rows::All, Rows::Some);
                let answer =
                    self.ask(|plugin| {
                        let mask = plugin.filter(id, asked)?;
                        match mask.len() == count.div_ceil(64) {
                            true => Ok(mask),
                            false => Err(plugin
                                .reject_output(format!("a mask of {} words for {count} nodes", mask.len()))),
                        }
                    });
                let Some(Ok(mask)) = answer else { return };
                mask
            }
        };
        self.time(took, began);
        let said = |mask: &[u64], i: usize| if bit(mask, i) { "fits" } else { "does not fit" };
        self.rows("filter", id, rows, count, |i| {
            (bit(active, i) != bit(&mask, i)).then(|| (said(active, i).to_owned(), said(&mask, i).to_owned()))
        });
    }

    pub(super) fn overlay(&mut self, id: u32, delta: &Delta, active: Option<&[u64]>, took: Duration) {
        let implied = match self.classes.get(&id) {
            Some(class) => implied_mask(&class.prepared, delta.rows.len()),
            None => Some(Vec::new()),
        };
        if implied.is_some() {
            let entries = entries(delta, self.slots);
            self.tell(|plugin| plugin.sync(&entries));
        }
        let began = Instant::now();
        let mask = match implied {
            Some(mask) => mask,
            None => {
                let rows = delta.rows.len();
                let answer =
                    self.ask(|plugin| {
                        let mask = plugin.overlay(id, delta)?;
                        match mask.len() == rows.div_ceil(64) {
                            true => Ok(mask),
                            false => Err(plugin
                                .reject_output(format!("a mask of {} words for {rows} rows", mask.len()))),
                        }
                    });
                let Some(Ok(mask)) = answer else { return };
                mask
            }
        };
        let (Some(active), true) = (active, self.classes.contains_key(&id)) else { return };
        self.time(took, began);
        self.rows("overlay", id, Some(&delta.rows), delta.rows.len(), |i| {
            let said = |mask: &[u64]| if bit(mask, i) { "would fit" } else { "would not fit" };
            (bit(active, i) != bit(&mask, i)).then(|| (said(active).to_owned(), said(&mask).to_owned()))
        });
    }

    pub(super) fn score<T: PartialEq + Clone + Default + Debug>(
        &mut self,
        id: u32,
        rows: Option<&[u32]>,
        active: &[T],
        took: Duration,
        question: impl FnOnce(&mut dyn SchedulerPlugin, Rows<'_>) -> Result<Vec<T>, PluginError>,
    ) {
        let Some(class) = self.classes.get(&id) else { return };
        let count = rows.map_or(self.slots, <[u32]>::len);
        let began = Instant::now();
        let scores = match implied_scores(&class.prepared, count) {
            Some(scores) => scores,
            None => {
                let answer = self.ask(|plugin| {
                    let scores = question(plugin, rows.map_or(Rows::All, Rows::Some))?;
                    match scores.len() == count {
                        true => Ok(scores),
                        false => {
                            Err(plugin.reject_output(format!("{} scores for {count} nodes", scores.len())))
                        }
                    }
                });
                let Some(Ok(scores)) = answer else { return };
                scores
            }
        };
        self.time(took, began);
        self.rows("score", id, rows, count, |i| {
            let (a, b) = (active.get(i), scores.get(i));
            (a != b).then(|| {
                (
                    format!("scores {:?}", a.unwrap_or(&T::default())),
                    format!("scores {:?}", b.unwrap_or(&T::default())),
                )
            })
        });
    }

    /// Records node names.
    pub(super) fn learn(&mut self, names: Vec<(u32, Option<Arc<str>>)>) {
        for (slot, name) in names {
            match name {
                Some(name) => _ = self.names.insert(slot, name),
                None => _ = self.names.remove(&slot),
            }
        }
    }

    /// Describes a node for users.
    fn node(&self, slot: usize) -> String {
        let name = u32::try_from(slot).ok().and_then(|slot| self.names.get(&slot));
        name.map_or_else(|| format!("row {slot}"), |name| format!("node {name}"))
    }

    fn time(&self, took: Duration, began: Instant) {
        self.comparison.time_active(took);
        self.comparison.candidate.add(began.elapsed());
    }

    /// Compares the results for rows, ignoring rows without a node.
    fn rows(
        &self,
        hook: &str,
        id: u32,
        rows: Option<&[u32]>,
        count: usize,
        differs: impl Fn(usize) -> Option<(String, String)>,
    ) {
        let slot_of = |i: usize| rows.map_or(i, |rows| rows.get(i).map_or(0, |slot| *slot as usize));
        let mut found = (0..count)
            .filter(|i| bit(&self.live, slot_of(*i)))
            .filter_map(|i| Some((slot_of(i), differs(i)?)));
        let Some((slot, (active, candidate))) = found.next() else { return self.comparison.same() };
        let more = found.count();
        self.comparison.differs_at(hook, 1 + more as u64, || {
            let pod = self.classes.get(&id).map(|c| String::from_utf8_lossy(&c.pod).into_owned());
            let others = if more == 0 { String::new() } else { format!(", and {more} more nodes differ") };
            Example {
                key: format!("{hook} {}", pod.unwrap_or_default()),
                active: format!("{} {active}", self.node(slot)),
                candidate: format!("{} {candidate}{others}", self.node(slot)),
            }
        });
    }
}

/// Returns the scores of a plugin that does not normalize them itself.
pub(super) fn exact_scores(
    plugin: &mut dyn SchedulerPlugin,
    class: u32,
    rows: Rows<'_>,
) -> Result<Vec<ExactScore>, PluginError> {
    if plugin.descriptor().normalize == Normalize::None {
        let scores = plugin.score(class, rows)?;
        return Ok(ExactScore::of_call(plugin.details(), &scores));
    }
    let scores = plugin.score_raw(class, rows)?;
    Ok(ExactScore::of_call(plugin.details(), &scores))
}

fn answer_of_owned<T>(answer: Result<T, PluginError>) -> Answer<T> {
    match answer {
        Ok(answer) => Some(Ok(answer)),
        Err(PluginError::Refused { message }) => Some(Err(message)),
        Err(_) => None,
    }
}

fn say<T: Debug>(answer: &Result<T, String>) -> String {
    match answer {
        Ok(answer) => format!("{answer:?}"),
        Err(message) => format!("refused: {message}"),
    }
}
