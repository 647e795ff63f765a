//! Stages what the object requests, and handles the result.

use super::catch_up::LoadError;
use super::{Action, Context, Job, Lifecycle, ObjectState, Rejected, Reuse, Version};
use crate::manager::report::{PluginStatus, State};
use crate::manager::revisions::{self, REFUSED};
use crate::manager::stage::{Progress, Refusal, Source, Stage};
use orlop_plugin::{Digest, Kind};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::names::Names;
use orlop_plugin_set::object::{
    CHUNK_MISSING, FORBIDDEN, NOT_SERVED, PluginSpec, ROLLOUT_IMPOSSIBLE, StageError,
};
use orlop_plugin_set::policy::PluginPolicy;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The initial delay before a failed staging is retried.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LAST_RETRY: Duration = Duration::from_secs(300);
/// The delay for the first retries after a missing permission.
const FAST_RETRY: Duration = Duration::from_secs(2);
const FAST_RETRIES: u32 = 60;
/// Providing a prerequisite does not change the Plugin, so only a retry notices it.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Request {
    /// The fingerprint of the spec of the latest staging, whatever its outcome.
    pub(super) staged: Option<String>,
    pub(super) staging: Option<Staging>,
    /// The time of the next retry, and the number of retries so far.
    pub(super) retry: Option<(Instant, u32)>,
    /// The names for which the spec was refused, because another plugin has them.
    taken_names: Option<Names>,
    /// Whether it was refused because the operator does not allow it.
    pub(super) is_banned: bool,
}

pub(super) struct Staging {
    pub(super) serial: u64,
    pub(super) progress: Arc<Progress>,
    pub(super) generation: i64,
    pub(super) began: Instant,
    pub(super) mode: StagingMode,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StagingMode {
    /// The revision passes the object's rollout.
    Rollout,
    Immediate,
    /// Like `Immediate`, for the revision with this number, which was active before a restart.
    Restore(u64),
}

impl Request {
    pub(super) fn is_staging(&self, serial: u64) -> bool {
        self.staging.as_ref().is_some_and(|staging| staging.serial == serial)
    }

    pub(super) const fn has_retry(&self) -> bool {
        self.retry.is_some()
    }

    pub(super) fn has_staged(&self, fingerprint: &str) -> bool {
        self.staged.as_deref() == Some(fingerprint)
    }

    /// Has the object staged again as soon as possible.
    pub(super) fn repeat(&mut self, now: Instant) {
        self.staged = None;
        self.retry = Some((now, 0));
    }

    fn schedule_retry(&mut self, error: &StageError, now: Instant) {
        let tries = self.retry.map_or(0, |(_, tries)| tries);
        let limit =
            if matches!(error, StageError::Prerequisite(_)) { PREREQUISITE_RETRY } else { LAST_RETRY };

        // The user who installs it is probably about to grant it a role, or to create the missing object.
        let is_imminent =
            [FORBIDDEN, CHUNK_MISSING, NOT_SERVED].contains(&error.reason()) && tries < FAST_RETRIES;
        let delay = if is_imminent { FAST_RETRY } else { (FIRST_RETRY * 2u32.pow(tries.min(10))).min(limit) };
        self.retry = error.is_retryable().then_some((now + delay, tries + 1));
    }
}

pub(super) fn fingerprint(spec: &PluginSpec) -> String {
    Digest::of(&serde_json::to_vec(&spec.content()).unwrap_or_default()).hex()
}

impl Lifecycle {
    pub(in crate::manager) const fn is_staging(&self) -> bool {
        self.request.staging.is_some()
    }

    /// Whether the object must be reconciled although it has not changed.
    pub(in crate::manager) fn is_due(&self, cx: &Context<'_>) -> bool {
        let is_free = |names: &Names| cx.names.check(&self.object.name, names).is_ok();
        self.request.retry.is_some_and(|(at, _)| at <= cx.now)
            || self.request.taken_names.as_ref().is_some_and(is_free)
    }

    pub(in crate::manager) const fn waits_for_a_name(&self) -> bool {
        self.request.taken_names.is_some()
    }

    fn begin_due_retry(&mut self, cx: &Context<'_>) {
        if self.is_due(cx) {
            let request = &mut self.request;
            request.staged = None;
            request.taken_names = None;
            // The new staging schedules its own retry.
            request.retry = request.retry.map(|(_, tries)| (cx.now + LAST_RETRY, tries));
        }
    }

    pub(super) fn load_builtin(&mut self, cx: &Context<'_>) {
        let spec = PluginSpec::builtin(&self.object.name);
        self.request.staged = Some(fingerprint(&spec));
        self.stage(Source::spec(spec), 0, StagingMode::Rollout, cx);
    }

    /// The spec with which the object of a built-in plugin comes back. An admission plugin keeps its configuration, so that
    /// a deletion, for example by a pruning tool, never relaxes a check.
    pub(in crate::manager) fn builtin_spec(&self) -> PluginSpec {
        let spec = PluginSpec::builtin(&self.object.name);
        let configured = self.active().filter(|active| {
            active.builtin
                && active.manifest().kind == Kind::Admission
                && active.facts.spec.source == spec.source
        });
        PluginSpec { config: configured.and_then(|active| active.facts.spec.config.clone()), ..spec }
    }

    pub(super) fn restore_builtin(&mut self, cx: &Context<'_>) {
        self.begin_due_retry(cx);
        let spec = self.builtin_spec();
        let fingerprint = fingerprint(&spec);
        self.update_settings(&spec, &fingerprint, 0);

        if !self.request.has_staged(&fingerprint) {
            self.request.staged = Some(fingerprint);
            self.stage(Source::spec(spec), 0, StagingMode::Rollout, cx);
        }
    }

    pub(super) fn reconcile(&mut self, Version { spec, namespaces, observed }: Version, cx: &Context<'_>) {
        self.begin_due_retry(cx);
        let previous = std::mem::replace(&mut self.object.uid, observed.uid.clone());
        if !previous.is_empty() && previous != observed.uid {
            self.reset(cx);
        }

        self.refresh(observed.clone(), cx);
        if self.object.called.is_empty() {
            self.object.called.clone_from(&observed.plugin);
        }
        if let Some(namespaces) = namespaces.ok().filter(|namespaces| *namespaces != self.object.namespaces) {
            self.object.namespaces = namespaces;
            // The changed spec starts a new rollout.
            self.revisions.candidate = None;
            self.actions.push(Action::Publish);
        }

        let generation = observed.generation;
        let spec = match spec {
            Ok(spec) if spec.is_enabled() => spec,
            Ok(_) => return self.disable(generation),
            Err(error) => return self.refuse(generation, StageError::Spec(error), cx),
        };

        let fingerprint = fingerprint(&spec);
        self.update_settings(&spec, &fingerprint, generation);
        let is_first = !std::mem::replace(&mut self.object.is_reconciled, true);
        if is_first && self.active().is_none_or(|active| active.builtin) {
            self.resume(spec, fingerprint, observed, cx);
        } else {
            self.stage_if_changed(spec, fingerprint, generation, cx);
        }
    }

    /// Applies the parts of a spec that need no staging.
    fn update_settings(&mut self, spec: &PluginSpec, fingerprint: &str, generation: i64) {
        let rollout = spec.rollout.clone().unwrap_or_default();
        if self.status.reason == ROLLOUT_IMPOSSIBLE && self.object.rollout != rollout {
            // The fingerprint omits the rollout, but that is why the revision was refused.
            self.request.staged = None;
        }
        self.object.rollout = rollout;
        self.object.history_limit = spec.history();

        if self.request.has_staged(fingerprint) {
            match &mut self.request.staging {
                Some(staging) => staging.generation = generation,
                None => self.object.generation = generation,
            }
        }
    }

    pub(super) fn stage_if_changed(
        &mut self,
        spec: PluginSpec,
        fingerprint: String,
        generation: i64,
        cx: &Context<'_>,
    ) {
        if self.request.has_staged(&fingerprint) {
            return self.update_settings(&spec, &fingerprint, generation);
        }
        if let Some(number) = spec.pinned() {
            return self.pin(number, generation, fingerprint, cx);
        }

        // A revision that is active, or was before a restart, has passed its rollout, and its module may be available locally.
        let current = self.active().filter(|_| !self.is_behind()).map(|active| active.number());
        let number = current.unwrap_or_else(|| self.agreement.agreed.number());
        let record = self.is_recorded_as(number, &spec, cx).then_some(number);
        let mode =
            if current.is_none() && record.is_some() { StagingMode::Immediate } else { StagingMode::Rollout };

        self.request.staged = Some(fingerprint);
        self.stage(Source::Spec { spec: Box::new(spec), record }, generation, mode, cx);
    }

    pub(super) fn is_recorded_as(&self, number: u64, spec: &PluginSpec, cx: &Context<'_>) -> bool {
        let ObjectState { name, uid, .. } = &self.object;
        number > 0 && cx.records.is_some_and(|records| records.is_same(name, uid, number, spec))
    }

    pub(super) fn recorded_spec(&self, number: u64, cx: &Context<'_>) -> Option<PluginSpec> {
        cx.records?.spec(&self.object.name, &self.object.uid, number)
    }

    /// Starts a staging, which supersedes the one in progress.
    pub(super) fn stage(&mut self, source: Source, generation: i64, mode: StagingMode, cx: &Context<'_>) {
        let serial = cx.factory.next_serial();
        let progress = Arc::<Progress>::default();
        self.revisions.held = None;
        self.request.staging =
            Some(Staging { serial, progress: progress.clone(), generation, began: cx.now, mode });

        let is_awaited = matches!(mode, StagingMode::Restore(_));
        self.actions.push(Action::Stage(Job { serial, sources: vec![source], progress, is_awaited }));
    }

    pub(super) fn settle(&mut self, result: Option<Result<ActivePlugin, Refusal>>, cx: &Context<'_>) {
        let Some(staging) = self.request.staging.take() else { return };
        let Some(result) = result else {
            self.request.staged = None;
            return;
        };

        self.object.generation = self.object.generation.max(staging.generation);
        let passed = staging.progress.passed();
        let result = result.and_then(|plugin| self.admit(Arc::new(plugin), staging.mode, cx));
        match result {
            Ok(()) => {
                self.status.passed = passed;
                self.request.retry = None;
                self.request.taken_names = None;
            }
            Err(refusal) => {
                if let StagingMode::Restore(number @ 1..) = staging.mode {
                    self.note_failed_restore(LoadError::new(number, &refusal.error, cx.now));
                }
                self.reject(&refusal, passed, cx);
            }
        }
    }

    fn admit(
        &mut self,
        plugin: Arc<ActivePlugin>,
        mode: StagingMode,
        cx: &Context<'_>,
    ) -> Result<(), Refusal> {
        plugin.name().clone_into(&mut self.object.called);
        match self.object.rollout.next(None).filter(|_| mode == StagingMode::Rollout) {
            Some(first) => self
                .start_rollout(&plugin, first, cx)
                .map_err(|error| Refusal::of(&plugin, error.into(), Stage::Shadow)),
            None => {
                self.offer(plugin, cx);
                Ok(())
            }
        }
    }

    fn reject(&mut self, refusal: &Refusal, mut passed: Vec<(Stage, Duration)>, cx: &Context<'_>) {
        let Refusal { error, stage, facts } = refusal;
        let message = error.to_string();
        let refused = PluginStatus::refused(error.reason(), &message, *stage, self.active().map(Arc::as_ref));
        if refused.message != self.status.message {
            tracing::warn!(plugin = self.object.name, reason = error.reason(), %error, "plugin was refused");
        }

        passed.retain(|(passed, _)| passed != stage);
        self.status = PluginStatus { passed, ..refused };
        self.revisions.candidate = None;
        self.revisions.held = None;
        self.revisions.rejected =
            facts.clone().map(|facts| Rejected { facts, number: 0, stage: REFUSED, message });

        let is_name_taken = matches!(error, StageError::NameTaken { .. });
        self.request.taken_names = facts.as_ref().filter(|_| is_name_taken).map(|facts| facts.names.clone());
        self.request.is_banned = error.is_ban();
        self.request.schedule_retry(error, cx.now);
        self.actions.extend([Action::CountRefusal(error.reason()), Action::Publish]);
    }

    /// Refuses an object that cannot even be staged.
    fn refuse(&mut self, generation: i64, error: StageError, cx: &Context<'_>) {
        // The next spec is staged even if it equals the previous one.
        self.request.staged = None;
        self.request.staging = None;
        self.object.is_reconciled = true;
        self.object.generation = generation;
        self.reject(&Refusal { error, stage: Stage::Verify, facts: None }, Vec::new(), cx);
    }

    /// Activates an earlier revision: immediately if it is on standby, and otherwise once it is staged.
    fn pin(&mut self, number: u64, generation: i64, fingerprint: String, cx: &Context<'_>) {
        self.revisions.candidate = None;
        self.revisions.held = None;

        let active = self.active().filter(|active| !active.health.report().open);
        match active
            .into_iter()
            .chain(&self.revisions.standby)
            .find(|plugin| plugin.number() == number)
            .cloned()
        {
            Some(plugin) => self
                .actions
                .push(Action::Authorize { plugin, purpose: Reuse::Pin { generation, fingerprint } }),
            None => self.pin_recorded(number, generation, fingerprint, cx),
        }
    }

    pub(super) fn pin_loaded(
        &mut self,
        plugin: &Arc<ActivePlugin>,
        generation: i64,
        fingerprint: String,
        cx: &Context<'_>,
    ) {
        if self.revisions.standby.take_if(|standby| Arc::ptr_eq(standby, plugin)).is_some() {
            self.offer(Arc::new(cx.factory.renew(plugin)), cx);
        } else {
            self.status = PluginStatus::active(plugin);
            self.actions.push(Action::Publish);
        }

        self.request = Request { staged: Some(fingerprint), ..Request::default() };
        self.object.generation = generation;
    }

    pub(super) fn pin_recorded(
        &mut self,
        number: u64,
        generation: i64,
        fingerprint: String,
        cx: &Context<'_>,
    ) {
        if self.recorded_spec(number, cx).is_some() {
            self.stage(Source::Record(number), generation, StagingMode::Immediate, cx);
        } else {
            let name = revisions::name(&self.object.name, number);
            self.refuse(generation, StageError::RevisionNotFound { name }, cx);
        }
        self.request.staged = Some(fingerprint);
    }

    /// Stages the spec again only if the new policy can change the result.
    pub(super) fn follow_policy(&mut self, previous: &PluginPolicy, cx: &Context<'_>) {
        let is_outdated = match self.status.state {
            State::Refused => true,
            State::RolledBack => !previous.has_same_settings(&cx.policy, &self.object.called),
            _ => self.is_staging() || self.newest().is_some_and(|plugin| !plugin.has_settings(&cx.policy)),
        };
        if is_outdated {
            self.request.repeat(cx.now);
        }

        self.catch_up.cancel();
        self.restart_search(cx);
    }
}
