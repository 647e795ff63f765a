//! One plugin of a profile: its sync state, and whether it may be called.

use super::Enabled;
use super::quarantine::{Quarantine, backoff};
use super::search::Symptom;
use super::stale_rows::StaleRows;
use crate::class::Answers;
use crate::columns::ColumnSet;
use crate::framework::{Delta, Descriptor, Hooks, Normalize, PluginError, SchedulerPlugin, Stale};
use crate::objects::SyncState;
use crate::projection::Projection;
use crate::table::{MirrorState, NodeTable};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::time::Instant;

/// The maximum number of objects per call, so that a plugin meets its deadline in a cluster of any size.
const OBJECTS_PER_CALL: usize = 500;
/// A call ends with the object that exceeds this size. A plugin needs many times as much memory to parse them.
const OBJECT_BYTES_PER_CALL: usize = 256 << 10;

/// The maximum number of rows per call. Rows are also copied into the plugin's memory, which never shrinks.
const ROWS_PER_CALL: usize = 1024;

/// The maximum number of individually tracked stale classes. Beyond it, all classes count as stale.
const MAX_STALE: usize = 1024;

/// The kinds of pods that a plugin has skipped regardless of the cluster's state.
#[derive(Default)]
pub(super) struct Skipped {
    /// Pods that have none of its fields.
    empty: bool,
    others: bool,
}

impl Skipped {
    pub(super) fn note(&mut self, fields: &[u8]) {
        *(if fields == b"{}" { &mut self.empty } else { &mut self.others }) = true;
    }

    /// Whether it has skipped a pod of this kind.
    pub(super) fn is_likely(&self, fields: &[u8]) -> bool {
        if fields == b"{}" { self.empty } else { self.others }
    }
}

pub(crate) struct Loaded {
    pub(crate) enabled: Enabled,
    pub(super) descriptor: Descriptor,
    /// The hooks that it implements and that are enabled.
    pub(crate) hooks: Hooks,
    pub(super) projection: Projection,
    pub(super) state: MirrorState,
    /// Which instance this is; classes compare it.
    pub(super) generation: u64,
    /// Counts the times when all answers became stale.
    pub(super) round: u64,
    /// The classes whose results must all be recomputed.
    pub(super) stale: HashSet<u32>,
    pub(super) stale_rows: StaleRows,
    pub(super) objects: SyncState,
    /// Counts the updates of watched objects that it received.
    pub(super) objects_round: u64,
    pub(super) needs_reset: bool,
    pub(super) skipped: Skipped,
    pub(super) failures: u32,
    resting: Option<(Instant, String)>,
    pub(super) quarantine: Quarantine,
    /// When it last passed a probe.
    pub(super) probed: Option<Instant>,
    /// Whether the cause of a failure was removed, so that the failed calls can be repeated.
    pub(super) is_recovered: bool,
    /// Until when the failures on the pods of a namespace start no search.
    pub(super) search_pauses: HashMap<String, Instant>,
}

impl Loaded {
    pub(super) fn new(enabled: Enabled) -> Self {
        let descriptor = enabled.plugin.descriptor().clone();
        Self {
            hooks: Hooks(enabled.hooks.with_implied().0 & descriptor.hooks.0),
            projection: Projection::new(descriptor.pod_fields.iter().map(String::as_str)),
            state: MirrorState::of(&descriptor),
            objects: SyncState::new(&enabled.user, &descriptor.watches),
            enabled,
            descriptor,
            generation: 1,
            round: 0,
            stale: HashSet::new(),
            stale_rows: StaleRows::default(),
            objects_round: 0,
            needs_reset: false,
            skipped: Skipped::default(),
            failures: 0,
            resting: None,
            quarantine: Quarantine::default(),
            probed: None,
            is_recovered: false,
            search_pauses: HashMap::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.descriptor.name
    }

    /// A number that grows when the plugin loses its state.
    pub(crate) fn instance(&self) -> u64 {
        self.generation + u64::from(self.needs_reset)
    }

    pub(super) fn columns(&self) -> ColumnSet {
        self.descriptor.columns.or(ColumnSet::PRESENCE)
    }

    pub(super) const fn normalize(&self) -> Normalize {
        self.descriptor.normalize
    }

    pub(super) const fn filters(&self) -> bool {
        self.hooks.has(Hooks::FILTER)
    }

    pub(super) const fn scores(&self) -> bool {
        self.hooks.has(Hooks::SCORE)
    }

    /// Whether classes must be prepared on this plugin.
    pub(super) const fn judges(&self) -> bool {
        self.filters() || self.scores()
    }

    /// Records a failure of the plugin as a whole. It is not called during a backoff, and then restarts with no state.
    pub(super) fn fail(&mut self, error: &PluginError, now: Instant) {
        if error.keeps_instance() || self.resting.is_some() {
            return;
        }
        self.needs_reset = true;
        self.failures = self.failures.saturating_add(1);
        self.resting = Some((now + backoff(self.failures), error.to_string()));
        self.enabled.plugin.blame();
        tracing::warn!(plugin = %self.descriptor.name, %error, "scheduler plugin failed");
    }

    pub(super) const fn is_resting(&self) -> bool {
        self.resting.is_some()
    }

    /// Whether the results of a class also hold for `pod`, which belongs to another. An observed plugin must see every
    /// class, and failures are recorded by class.
    pub(super) fn can_reuse(&self, answers: &Answers, pod: &Value) -> bool {
        answers.generation == self.generation
            && !self.needs_reset
            && self.quarantine.is_empty()
            && !self.enabled.plugin.is_observed()
            && answers.may_be_left_out == self.may_be_left_out(pod)
            && self.projection.text(pod) == answers.fields
    }

    /// Tells the plugin that a class is closed.
    pub(super) fn release(&mut self, answers: &Answers) {
        self.stale.remove(&answers.number);
        if answers.generation == self.generation
            && !self.needs_reset
            && let Err(error) = self.enabled.plugin.release(answers.number)
        {
            self.fail(&error, Instant::now());
        }
    }

    /// Checks whether the plugin may be called, and restarts it once its backoff has passed.
    fn wake(&mut self, now: Instant) -> Result<(), PluginError> {
        if let Some((until, message)) = &self.resting {
            if now < *until {
                return Err(PluginError::Refused { message: message.clone() });
            }
            self.resting = None;
        }
        if self.needs_reset {
            if !self.enabled.plugin.admits() {
                let message = "the plugin is temporarily suspended after repeated failures".to_owned();
                return Err(PluginError::Refused { message });
            }
            let restarted = self.restart();
            if matches!(restarted, Err(PluginError::Refused { .. })) {
                self.enabled.plugin.blame();
            }
            restarted?;
            self.needs_reset = false;
        } else if self.enabled.plugin.needs_full_sync() {
            self.resend_mirror();
            self.objects.clear();
        }
        Ok(())
    }

    /// Replaces the instance with an empty one.
    pub(super) fn restart(&mut self) -> Result<(), PluginError> {
        self.enabled.plugin.reset()?;
        self.generation += 1;
        self.stale.clear();
        self.state.clear();
        self.objects.clear();
        Ok(())
    }

    /// Makes the next delta a full one, after which all results are recomputed.
    pub(super) fn resend_mirror(&mut self) {
        self.round += 1;
        self.stale.clear();
        self.state.clear();
    }

    /// Sends watched objects to the plugin. Returns whether any had changed.
    pub(super) fn sync_objects(&mut self, table: &NodeTable, now: Instant) -> Result<bool, PluginError> {
        self.wake(now).inspect_err(|error| self.fail(error, now))?;
        match self.send_and_review(table, now) {
            Err(error) if self.recover(Symptom::Sync, &error, table, now) => {
                let sent = self.wake(now).and_then(|()| self.send_objects(table));
                sent.map_err(|error| self.fail_sync(error, table, now))
            }
            result => result,
        }
    }

    fn send_and_review(&mut self, table: &NodeTable, now: Instant) -> Result<bool, PluginError> {
        let is_changed = self.send_objects(table)?;
        if !self.state.isolation.needs_review(now) {
            return Ok(is_changed);
        }

        let inputs = self.inputs(table, |owner| self.state.isolation.accounts.contains_key(owner));
        if !self.state.isolation.review(&inputs, now) {
            return Ok(is_changed);
        }
        self.resend_mirror();
        self.objects.clear();
        self.send_objects(table)
    }

    /// Records a failed update. If the plugin recovers, the result is a refusal, which is not charged to the pending pod.
    fn fail_sync(&mut self, error: PluginError, table: &NodeTable, now: Instant) -> PluginError {
        if self.recover(Symptom::Sync, &error, table, now) {
            return PluginError::Refused { message: format!("the plugin is restarting ({error})") };
        }
        error
    }

    pub(super) fn send_objects(&mut self, table: &NodeTable) -> Result<bool, PluginError> {
        let Some(news) = self.objects.news(table.objects(), &mut self.state.isolation) else {
            return Ok(false);
        };
        let (mut full, mut rest) = (news.full, news.changes.as_slice());
        while full || !rest.is_empty() {
            let mut bytes = 0;
            let last = rest.iter().take(OBJECTS_PER_CALL).position(|change| {
                bytes += change.object.len();
                bytes > OBJECT_BYTES_PER_CALL
            });
            let (part, later) = rest.split_at(last.map_or(rest.len().min(OBJECTS_PER_CALL), |last| last + 1));
            let stale = self.enabled.plugin.objects(full, part)?;
            self.mark(stale);
            (full, rest) = (false, later);
        }
        self.objects_round += 1;
        Ok(true)
    }

    /// Whether its result for a row applies to every row with the same values.
    pub(super) fn answers_by_row(&self) -> bool {
        self.descriptor.row_by_row && !self.normalize().is_own()
    }

    /// Whether it is called only for the nodes that a sample visits.
    pub(super) fn is_deferred(&self) -> bool {
        let is_custom = !self.enabled.user.is_empty();
        is_custom
            && !self.descriptor.row_by_row
            && !self.normalize().is_own()
            && !self.enabled.plugin.is_observed()
    }

    /// Whether the latest table changes may be deferred and sent with later ones.
    pub(super) fn may_lag(&self, table: &NodeTable) -> bool {
        !self.enabled.plugin.is_observed()
            && table.behind(&self.state).is_some_and(|changes| changes < ROWS_PER_CALL as u64)
    }

    /// Makes a call after updating the watched objects and, with `mirror`, the nodes. The caller records a failure.
    pub(super) fn ask<T>(
        &mut self,
        table: &NodeTable,
        mirror: bool,
        now: Instant,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        self.sync_objects(table, now)?;
        if mirror {
            self.sync_mirror(table, now)?;
        }
        question(self.enabled.plugin.as_mut())
    }

    /// Sends the table changes to the plugin. Call it after [`Loaded::sync_objects`].
    pub(super) fn sync_mirror(&mut self, table: &NodeTable, now: Instant) -> Result<(), PluginError> {
        self.send_delta(table).map_err(|error| self.fail_sync(error, table, now))
    }

    pub(super) fn send_delta(&mut self, table: &NodeTable) -> Result<(), PluginError> {
        for attempt in 0..2 {
            let Some(delta) = table.delta(self.descriptor.columns, &mut self.state) else {
                return Ok(());
            };
            let full = delta.full;
            let checksum = self.tell(delta, table)?;
            if checksum == 0 || checksum == table.checksum(self.descriptor.columns, &self.state) {
                return Ok(());
            }
            tracing::warn!(plugin = %self.descriptor.name, full, attempt, "scheduler plugin lost its mirror");
            self.state.clear();
            self.round += 1;
        }
        let message = "the checksum of its mirror is wrong after a full sync".to_owned();
        Err(self.enabled.plugin.reject_output(message))
    }

    /// Sends a delta and returns the checksum of the plugin's mirror.
    fn tell(&mut self, delta: Delta, table: &NodeTable) -> Result<u64, PluginError> {
        let mut checksum = 0;
        let mut parts = delta.into_parts(ROWS_PER_CALL).into_iter().peekable();
        while let Some(part) = parts.next() {
            let is_last = parts.peek().is_none();
            let expected = || if is_last { table.checksum(self.descriptor.columns, &self.state) } else { 0 };
            self.enabled.plugin.names(&part.rows, &|slot| table.name(slot).cloned());
            self.enabled.plugin.expects(&expected);
            let synced = self.enabled.plugin.sync(&part)?;
            checksum = synced.checksum;
            self.mark(synced.stale);
        }
        Ok(checksum)
    }

    fn mark(&mut self, stale: Stale) {
        match stale {
            Stale::Nothing => {}
            Stale::Classes(classes) => self.stale.extend(classes),
            Stale::Rows(rows) => self.stale_rows.extend(&rows),
            Stale::Everything => self.round += 1,
        }
        // A plugin that lists classes that were never opened must not exhaust memory.
        if self.stale.len() > MAX_STALE {
            self.stale.clear();
            self.round += 1;
        }
    }
}
