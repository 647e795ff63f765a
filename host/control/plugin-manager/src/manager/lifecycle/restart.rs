//! After a restart, restores the revision that was active before the object's spec is staged.

use super::catch_up::LoadError;
use super::request::{StagingMode, fingerprint};
use super::{Action, Context, Event, Lifecycle};
use crate::manager::observed::Observed;
use crate::manager::report::State;
use crate::manager::revisions::ROLLED_BACK;
use crate::manager::stage::Source;
use orlop_plugin::Kind;
use orlop_plugin_set::object::PluginSpec;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The object as it was first seen.
pub(in crate::manager) struct Resumption {
    spec: PluginSpec,
    fingerprint: String,
    observed: Arc<Observed>,
    /// Whether the spec is that of the revision to restore.
    is_unchanged: bool,
    /// The serial of the last revision before the restoration began.
    serial: u64,
    has_tried_builtin: bool,
}

impl Lifecycle {
    pub(super) fn resume(
        &mut self,
        spec: PluginSpec,
        requested: String,
        observed: Arc<Observed>,
        cx: &Context<'_>,
    ) {
        let number = observed.agreed.number();
        let is_abandoned = observed.rolled_back.is_some();
        let is_unchanged = spec.pinned().is_none() && self.is_recorded_as(number, &spec, cx);

        let is_running = self.active().is_some() && self.request.has_staged(&requested);
        if is_running && !is_abandoned && (is_unchanged || spec.rollout.is_none()) {
            return;
        }

        let serial = cx.factory.next_serial();
        if let Some(recorded) = self.recorded_spec(number, cx) {
            if recorded.is_builtin() {
                self.catch_up.builtin_revision = number;
            }

            // If the spec was abandoned, nothing else would fetch the module.
            let may_fetch = is_abandoned && recorded.source.is_fetched();
            let source = if may_fetch { Source::Record(number) } else { Source::LocalRecord(number) };
            self.request.staged = Some(fingerprint(&recorded));
            self.stage(source, observed.generation, StagingMode::Restore(number), cx);
        }

        let resumption = Resumption {
            spec,
            fingerprint: requested,
            observed,
            is_unchanged,
            serial,
            has_tried_builtin: false,
        };
        self.actions.push(Action::Then(Event::Restored(Box::new(resumption)).into()));
    }

    pub(super) fn note_failed_restore(&mut self, error: LoadError) {
        let is_own_record = self.catch_up.builtin_revision == error.number;
        self.catch_up.last_error = Some(error);

        // The defaults must not stand in for the recorded settings. An admission plugin keeps them for the requests that are
        // exempt, and the others are rejected.
        self.revisions
            .active
            .take_if(|defaults| is_own_record && defaults.manifest().kind != Kind::Admission);
    }

    pub(super) fn finish_resuming(&mut self, resumption: Resumption, cx: &Context<'_>) {
        if resumption.observed.rolled_back.is_some() {
            return self.resume_abandoned(resumption, cx);
        }

        let Resumption { spec, fingerprint, observed, is_unchanged, serial, .. } = resumption;
        let restored = self.newest().filter(|plugin| plugin.revision > serial).cloned();
        if let Some(restored) = restored.filter(|_| is_unchanged) {
            self.request.staged = Some(fingerprint);

            // After an upgrade, this release's module gets its own revision, which replaces the recorded one.
            if restored.builtin {
                restored.number.store(0, Ordering::Relaxed);
                self.agreement.decision = None;
            }
            return;
        }

        // The module of a former candidate may be available locally.
        let is_fetched = spec.source.is_fetched() && spec.pinned().is_none();
        if is_fetched && self.is_recorded_as(observed.candidate, &spec, cx) {
            self.request.staged = Some(fingerprint);
            let source = Source::Spec { spec: Box::new(spec), record: Some(observed.candidate) };
            return self.stage(source, observed.generation, StagingMode::Rollout, cx);
        }
        self.stage_if_changed(spec, fingerprint, observed.generation, cx);
    }

    /// An abandoned spec is not staged until its object changes.
    fn resume_abandoned(&mut self, mut resumption: Resumption, cx: &Context<'_>) {
        let generation = resumption.observed.generation;
        let needs_builtin = self.object.has_builtin
            && self.active().is_none()
            && !self.catch_up.has_failed_as_builtin(resumption.observed.agreed.number());

        if needs_builtin && !std::mem::replace(&mut resumption.has_tried_builtin, true) {
            self.stage(
                Source::spec(PluginSpec::builtin(&self.object.name)),
                generation,
                StagingMode::Restore(0),
                cx,
            );
            return self.actions.push(Action::Then(Event::Restored(Box::new(resumption)).into()));
        }

        self.request.staged = Some(resumption.fingerprint);
        self.request.retry = None;
        self.object.generation = generation;
        self.status.state = State::RolledBack;
        self.status.reason = ROLLED_BACK;
        self.status.message = resumption.observed.rolled_back.clone().unwrap_or_default();
        self.actions.push(Action::Publish);
    }
}
