//! Updates a class incrementally: syncs the mirrors, then calls the plugins for the rows that changed.

use super::loaded::Loaded;
use super::pod_name::provide_name;
use super::recovery::must_repeat;
use super::sample::Sampler;
use super::stale_rows::union;
use super::{Definitions, Failed};
use crate::class::{Answers, Class, MAX_NODE_SCORE, RowResult, bit, put_bit};
use crate::columns::ColumnSet;
use crate::framework::{ExactScore, Normalize, PluginError, Prepared, Reason, Rows, SchedulerPlugin};
use crate::table::{NodeTable, Slot};
use serde_json::Value;
use std::time::Instant;

/// Results are cached only for calls with at most this many rows. More rows change while other classes are placed, and
/// then the next call is almost never answered from the cache alone.
const MAX_REMEMBERED_ROWS: usize = 8;

/// How often a class is evaluated in a row while plugins recover from failures.
const MAX_PASSES: u32 = 8;

/// The search for the nodes that fit one class, and for their scores.
pub(super) struct Evaluation<'a> {
    pub(super) plugins: &'a mut [Loaded],
    pub(super) definitions: &'a mut Definitions,
    /// `None` if it is closed.
    pub(super) class: Option<&'a mut Class>,
    /// Set if the search may stop early.
    pub(super) sampler: Option<&'a mut Sampler>,
    pub(super) table: &'a NodeTable,
    pub(super) now: Instant,
}

impl Evaluation<'_> {
    pub(super) fn run(mut self) -> Result<(), Failed> {
        for _ in 0..MAX_PASSES {
            let result = self.update_with_recovery();
            if !provide_name(self.plugins, self.definitions, self.class.as_deref_mut())? {
                return result;
            }
        }
        // The pod has no name, so the failure policy applies.
        self.update_with_recovery()
    }

    fn update_with_recovery(&mut self) -> Result<(), Failed> {
        let Some(class) = self.class.as_deref_mut() else { return Ok(()) };

        let mut passes = 0;
        loop {
            let result =
                update_results(self.plugins, class, self.sampler.as_deref_mut(), self.table, self.now);
            if result.is_err() {
                // The results are only partly updated, so drop them all.
                class.answers.iter_mut().for_each(Answers::clear);
                class.void();
            }

            passes += 1;
            if !must_repeat(self.plugins, &class.pod, self.table, self.now)? || passes == MAX_PASSES {
                return result;
            }
        }
    }
}

/// The rows for which a plugin must be called.
enum PendingCall {
    Nothing,
    All,
    Rows(Vec<Slot>),
    /// All results are cached from identical rows.
    Known(Vec<Slot>, Vec<RowResult>),
}

impl PendingCall {
    /// Adds the rows whose results depend on a watched object that has changed, and returns them.
    fn add_stale_rows(&mut self, loaded: &Loaded, answers: &mut Answers, table: &NodeTable) -> Vec<Slot> {
        if !answers.is_called() || answers.stale_rows == loaded.stale_rows.head() {
            return Vec::new();
        }

        answers.memory.clear();
        let stale = loaded.stale_rows.since(answers.stale_rows, table);
        *self = match (std::mem::replace(self, Self::All), &stale) {
            (Self::Nothing, Some(stale)) if stale.is_empty() => Self::Nothing,
            (Self::Nothing, Some(stale)) => Self::Rows(stale.clone()),
            (Self::Rows(rows), Some(stale)) => Self::Rows(union(rows, stale.iter().copied())),
            _ => Self::All,
        };
        stale.unwrap_or_default()
    }

    /// Leaves the call to [`Sampler::select`].
    fn defer(self, answers: &mut Answers, slots: usize) -> Self {
        match self {
            Self::All => answers.defer(Rows::All, slots),
            Self::Rows(rows) => answers.defer(Rows::Some(&rows), slots),
            other => return other,
        }
        Self::Nothing
    }
}

/// The validity of a plugin's existing results.
struct Validity {
    /// Whether the plugin has prepared the class.
    known: bool,
    /// Whether the result for any row may have changed.
    stale: bool,
}

impl Validity {
    fn of(loaded: &Loaded, answers: &Answers) -> Self {
        let stale = answers.round != loaded.round || loaded.stale.contains(&answers.number);
        let known = answers.generation == loaded.generation
            && !(answers.prepared.reads_objects && answers.objects_round != loaded.objects_round)
            && !(stale && answers.prepared.until_stale);
        Self { known, stale }
    }
}

fn update_results(
    plugins: &mut [Loaded],
    class: &mut Class,
    sampler: Option<&mut Sampler>,
    table: &NodeTable,
    now: Instant,
) -> Result<(), Failed> {
    let slots = table.slots() as usize;
    let judging = plugins.iter().filter(|loaded| loaded.judges());
    let columns = judging.fold(ColumnSet::PRESENCE, |all, loaded| all.or(loaded.columns()));
    let is_new = class.cursor.is_unset() || class.totals.len() > slots;
    let changed = if is_new { None } else { table.changed_since(class.cursor, columns) };
    let everything = changed.is_none();
    let changed = changed.unwrap_or_default();
    let mut touched: Vec<Slot> = changed.iter().map(|(slot, _)| *slot).collect();
    let mut asks: Vec<PendingCall> = Vec::with_capacity(plugins.len());
    let mut replaced = class.sample.take().is_some() || sampler.is_some() || class.has_invalid_totals();
    for (loaded, answers) in plugins.iter_mut().zip(&mut class.answers) {
        if !loaded.judges() {
            asks.push(PendingCall::Nothing);
            continue;
        }
        let of = loaded.columns();
        let rows: Vec<Slot> =
            changed.iter().filter(|(_, c)| c.intersects(of)).map(|(slot, _)| *slot).collect();
        let is_incomplete = sampler.is_none() && answers.take_all_deferred();
        let mut ask = match rows.len() {
            _ if everything || is_incomplete => PendingCall::All,
            0 => PendingCall::Nothing,
            n if n > slots / 4 + 16 => PendingCall::All,
            _ => PendingCall::Rows(rows),
        };
        let ready = loaded.quarantine.check(&class.key, now).and_then(|()| loaded.sync_objects(table, now));
        touched = union(touched, ask.add_stale_rows(loaded, answers, table));
        let introduced = ready.and_then(|_| {
            let standing = Validity::of(loaded, answers);
            if standing.known && !standing.stale && loaded.may_lag(table) {
                let is_out = !answers.is_called() && !answers.prepared.until_stale;
                if is_out || loaded.answers_by_row() && matches!(ask, PendingCall::Nothing) {
                    return Ok(());
                }
                if let PendingCall::Rows(rows) = &mut ask
                    && let Some(row_results) = recall(loaded, answers, table, rows)
                {
                    ask = PendingCall::Known(std::mem::take(rows), row_results);
                    return Ok(());
                }
            }
            if !standing.known && loaded.may_lag(table) {
                let fields = loaded.projection.text(&class.pod);
                // A plugin that skips the class needs no current mirror.
                if loaded.skipped.is_likely(&fields) {
                    replaced |= answers.generation != 0;
                    ask = PendingCall::All;
                    prepare_with(loaded, &class.pod, fields, answers)?;
                    if answers.prepared.always_skips() {
                        return Ok(());
                    }
                }
            }
            loaded.sync_mirror(table, now)?;
            let standing = Validity::of(loaded, answers);
            if !standing.known || standing.stale {
                ask = PendingCall::All;
                answers.memory.clear();
            }
            if standing.known {
                return Ok(());
            }
            replaced |= answers.generation != 0;
            prepare_class(loaded, &class.pod, answers)
        });
        loaded.stale.remove(&answers.number);
        answers.round = loaded.round;
        answers.objects_round = loaded.objects_round;
        answers.stale_rows = loaded.stale_rows.head();
        if let Err(error) = introduced {
            replaced |= answers.generation != 0;
            apply_failure_policy(loaded, answers, &class.key, &class.pod, &error, table, now)?;
        }
        if answers.generation == 0 || !answers.is_called() {
            ask = PendingCall::Nothing;
        }
        asks.push(if sampler.is_some() && loaded.is_deferred() { ask.defer(answers, slots) } else { ask });
    }
    if class.rejection().is_some() {
        // No node can fit, so no plugin is called for nodes.
        class.void();
        return Ok(());
    }
    let asks_all = asks.iter().any(|ask| matches!(ask, PendingCall::All));
    if !everything && touched.is_empty() && !replaced && !asks_all {
        class.cursor = table.head();
        return Ok(());
    }
    if everything || replaced {
        class.invalidate_totals();
    } else {
        class.unsettle(&touched);
    }
    let mut gone = false;
    let anywhere = everything || asks_all;
    for ((loaded, answers), ask) in plugins.iter_mut().zip(&mut class.answers).zip(asks) {
        if answers.generation == 0 || !answers.is_called() {
            continue;
        }
        let is_asked = matches!(ask, PendingCall::All | PendingCall::Rows(_));
        if !matches!(ask, PendingCall::All) {
            answers.resize(slots);
        }
        let answered = match ask {
            PendingCall::Nothing => Ok(()),
            PendingCall::All => question(loaded, answers, Rows::All, slots),
            PendingCall::Rows(rows) => question(loaded, answers, Rows::Some(&rows), slots)
                .map(|()| remember(loaded, answers, table, &rows)),
            PendingCall::Known(rows, row_results) => {
                answers.repeat(&rows, &row_results);
                Ok(())
            }
        };
        if let Err(error) = answered {
            apply_failure_policy(loaded, answers, &class.key, &class.pod, &error, table, now)?;
            gone = true;
        }
        if is_asked && answers.generation != 0 {
            loaded.failures = 0;
        }
    }
    if let Some(sampler) = sampler {
        class.sample = sampler.select(plugins, class, table, now)?;
    }
    loop {
        if gone {
            class.invalidate_totals();
        }
        let changed = class.settle_feasible(table.live(), slots, &touched, anywhere);
        gone = settle(plugins, class, &changed, table, now)?;
        if !gone {
            break;
        }
    }
    class.settle_scores(&touched);
    class.cursor = table.head();
    Ok(())
}

/// Returns the cached results for these rows if all of them are cached.
fn recall(loaded: &Loaded, answers: &Answers, table: &NodeTable, rows: &[Slot]) -> Option<Vec<RowResult>> {
    if !loaded.answers_by_row() {
        return None;
    }
    let mut values = Vec::new();
    let row_result = |slot: &Slot| {
        values.clear();
        table
            .numbers(loaded.descriptor.columns, *slot, &mut values)
            .then(|| answers.memory.recall(&values))?
    };
    rows.iter().map(row_result).collect()
}

/// Caches the results for these rows by their values.
fn remember(loaded: &Loaded, answers: &mut Answers, table: &NodeTable, rows: &[Slot]) {
    if !loaded.answers_by_row() || rows.len() > MAX_REMEMBERED_ROWS {
        return;
    }
    let mut values = Vec::new();
    for slot in rows {
        values.clear();
        if table.numbers(loaded.descriptor.columns, *slot, &mut values) {
            let row_result = answers.row_result(*slot);
            answers.memory.keep(&values, row_result);
        }
    }
}

/// Normalizes changed scores and checks their range on feasible nodes. Returns whether a plugin failed and was
/// excluded.
fn settle(
    plugins: &mut [Loaded],
    class: &mut Class,
    changed: &[bool],
    table: &NodeTable,
    now: Instant,
) -> Result<bool, Failed> {
    let (mut gone, slots) = (false, table.slots() as usize);
    for ((loaded, answers), changed) in plugins.iter_mut().zip(&mut class.answers).zip(changed) {
        if answers.weight == 0 {
            continue;
        }
        let plugin = &mut loaded.enabled.plugin;
        let mut result = Ok(());
        if *changed && answers.normalize.is_own() {
            let normalized = plugin.normalize(answers.number, &class.feasible, &answers.raw_scores(slots));
            result = normalized
                .and_then(|bytes| check_count(plugin.as_mut(), bytes, slots))
                .map(|bytes| answers.put_bytes(Rows::All, bytes));
        }
        let in_range = result.and_then(|()| match answers.range_error(&class.feasible) {
            Some(message) => Err(plugin.invalid_score(answers.number, message)),
            None => Ok(()),
        });
        if let Err(error) = in_range {
            apply_failure_policy(loaded, answers, &class.key, &class.pod, &error, table, now)?;
            gone = true;
        }
    }
    Ok(gone)
}

/// Calls a plugin's `prepare` for the class.
pub(super) fn prepare_class(
    loaded: &mut Loaded,
    pod: &Value,
    answers: &mut Answers,
) -> Result<(), PluginError> {
    prepare_with(loaded, pod, loaded.projection.text(pod), answers)
}

/// Like [`prepare_class`], with the plugin's projection of the pod.
fn prepare_with(
    loaded: &mut Loaded,
    pod: &Value,
    fields: Vec<u8>,
    answers: &mut Answers,
) -> Result<(), PluginError> {
    let may_be_left_out = loaded.may_be_left_out(pod);
    let may_reject = loaded.filters() && !(may_be_left_out && loaded.enabled.plugin.is_placeholder());
    let prepared = match loaded.enabled.plugin.prepare(answers.number, &fields) {
        Err(PluginError::Refused { message }) if may_reject => {
            Prepared { rejected: Some(Reason { text: message, unresolvable: true }), ..Prepared::default() }
        }
        other => other?,
    };
    if prepared.always_skips() {
        loaded.skipped.note(&fields);
    }
    loaded.stale.remove(&answers.number);
    answers.clear();
    answers.begin();
    answers.fields = fields;
    answers.generation = loaded.generation;
    (answers.round, answers.objects_round) = (loaded.round, loaded.objects_round);
    answers.filters = loaded.filters() && !prepared.skip_filter;
    answers.normalize = loaded.normalize();
    answers.is_exact = !answers.normalize.is_own() && loaded.enabled.plugin.details().is_some();
    if loaded.scores() && prepared.skip_score {
        let is_reversed = answers.normalize == Normalize::Reverse;
        answers.everywhere = if is_reversed { MAX_NODE_SCORE * loaded.enabled.weight } else { 0 };
    } else if loaded.scores() {
        answers.weight = loaded.enabled.weight;
    }

    answers.may_be_left_out = may_be_left_out;
    if may_be_left_out {
        answers.left_out = loaded.enabled.plugin.details().and_then(|details| details.failure.clone());
    }
    let rejected = prepared.rejected.filter(|_| may_reject && answers.left_out.is_none());
    answers.prepared = Prepared { rejected, ..prepared };
    Ok(())
}

/// Applies the failure policy.
pub(super) fn apply_failure_policy(
    loaded: &mut Loaded,
    answers: &mut Answers,
    class: &[u8],
    pod: &Value,
    error: &PluginError,
    table: &NodeTable,
    now: Instant,
) -> Result<(), Failed> {
    loaded.fail_on(class, error, table, now);
    answers.clear();
    answers.left_out = loaded.may_be_left_out(pod).then(|| error.to_string());
    if loaded.filters() && loaded.is_required_for(pod) {
        let plugin = loaded.descriptor.name.clone();
        let message = format!("running {plugin:?} filter plugin: {error}");
        return Err(Failed { plugin, message });
    }
    Ok(())
}

pub(super) fn question(
    loaded: &mut Loaded,
    answers: &mut Answers,
    rows: Rows<'_>,
    slots: usize,
) -> Result<(), PluginError> {
    filter_rows(loaded, answers, rows, slots)?;
    score_rows(loaded, answers, rows, slots)
}

const fn count(rows: Rows<'_>, slots: usize) -> usize {
    match rows {
        Rows::All => slots,
        Rows::Some(rows) => rows.len(),
    }
}

pub(super) fn filter_rows(
    loaded: &mut Loaded,
    answers: &mut Answers,
    rows: Rows<'_>,
    slots: usize,
) -> Result<(), PluginError> {
    if !answers.filters {
        return Ok(());
    }

    let asked = count(rows, slots);
    let plugin = &mut loaded.enabled.plugin;
    let mut mask = plugin.filter(answers.number, rows)?;
    if mask.len() != asked.div_ceil(64) {
        return Err(plugin.reject_output(format!("a mask of {} words for {asked} nodes", mask.len())));
    }

    if answers.may_be_left_out {
        let earlier = answers.left_out.take().filter(|_| rows != Rows::All);
        answers.left_out = loaded.accept_failed_rows(&mut mask).or(earlier);
    }
    match rows {
        Rows::All => answers.mask = mask,
        Rows::Some(rows) => {
            for (i, slot) in rows.iter().enumerate() {
                put_bit(&mut answers.mask, *slot as usize, bit(&mask, i));
            }
        }
    }
    Ok(())
}

pub(super) fn score_rows(
    loaded: &mut Loaded,
    answers: &mut Answers,
    rows: Rows<'_>,
    slots: usize,
) -> Result<(), PluginError> {
    if answers.weight == 0 {
        return Ok(());
    }

    let asked = count(rows, slots);
    let plugin = &mut loaded.enabled.plugin;
    let id = answers.number;
    if answers.normalize == Normalize::WholeSet {
        answers.invalidate_normalization();
    } else if answers.normalize == Normalize::None {
        let bytes = plugin.score(id, rows)?;
        let bytes = check_count(plugin.as_mut(), bytes, asked)?;
        if answers.is_exact {
            answers.put_exact(rows, &ExactScore::of_call(plugin.details(), &bytes));
        } else {
            answers.put_bytes(rows, bytes);
        }
    } else {
        let raw = plugin.score_raw(id, rows)?;
        let raw = check_count(plugin.as_mut(), raw, asked)?;
        if answers.is_exact {
            answers.put_exact(rows, &ExactScore::of_call(plugin.details(), &raw));
        } else {
            answers.put_raw(rows, raw);
        }
    }
    Ok(())
}

fn check_count<T>(
    plugin: &mut dyn SchedulerPlugin,
    scores: Vec<T>,
    asked: usize,
) -> Result<Vec<T>, PluginError> {
    if scores.len() == asked {
        return Ok(scores);
    }
    Err(plugin.reject_output(format!("{} scores for {asked} nodes", scores.len())))
}
