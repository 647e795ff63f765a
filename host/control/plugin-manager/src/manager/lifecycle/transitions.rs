//! Routes each event to the parts of a lifecycle, and the outcome in one part to the others.

mod trial;

use super::agreement::{Decision, Release};
use super::catch_up::Basis;
use super::crds::{self, CrdCheck};
use super::request::{Request, StagingMode, Wanted};
use super::restart::{self, Restart};
use super::revisions::{Rejected, Revisions};
use super::rollback::{self, Rollback, Search};
use super::rollout::{Promotion, Step};
use super::verdict::Verdict;
use super::{Action, Context, Event, Lifecycle, Reuse, Version, proven};
use crate::manager::observed::Observed;
use crate::manager::revisions;
use crate::manager::stage::{Refusal, Source};
use orlop_plugin::Kind;
use orlop_plugin_api::{ConditionReason, PluginState, RollbackCause, Stage};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::crds::Changes;
use orlop_plugin_set::object::{PluginSpec, StageError};
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::policy::admission::is_on_by_default;
use orlop_plugin_set::rollout::RolloutError;
use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

type Staged = Option<Result<ActivePlugin, Refusal>>;

impl Lifecycle {
    pub(in crate::manager) fn handle(&mut self, event: Event, cx: &Context<'_>) -> Vec<Action> {
        match event {
            Event::Started | Event::Missing => self.load_builtin(matches!(event, Event::Missing), cx),
            Event::Observed(version) => self.reconcile(*version, cx),
            Event::Restored(restart) => self.resume(*restart, cx),
            Event::Staged { serial, result } => {
                // Another plugin may have taken its name meanwhile.
                let result = result.map(|result| {
                    let plugin = result?;
                    match cx.names.check(&self.object.name, &plugin.facts.names) {
                        Ok(()) => Ok(plugin),
                        Err(error) => Err(Refusal::of(&plugin, error, Stage::Verify)),
                    }
                });

                if self.request.staging().is_some_and(|staging| staging.serial == serial) {
                    self.try_staged(result, cx);
                } else if self.catch_up.is_loading(serial) {
                    self.finish_catching_up(result, cx);
                } else if self.rollback.is_searching(serial)
                    && let Some(Search { failed }) = self.rollback.finish(cx.now)
                    && failed.as_ref().map(Arc::as_ptr) == self.active().map(Arc::as_ptr)
                    && let Some(Ok(plugin)) = result
                {
                    self.fall_back(failed.as_deref(), plugin, cx);
                }
            }
            Event::Tried { serial, result } => self.finish_trial(serial, result, cx),
            Event::Fetched { serial, is_requested } => {
                self.actions.extend(self.catch_up.stage(serial, is_requested));
            }
            Event::ScopeRead(scope) => {
                self.catch_up.set_recorded_scope(scope);
                self.actions.push(Action::Publish);
            }
            Event::Authorized { plugin, purpose, is_allowed } => {
                let usable = Some(&plugin).filter(|plugin| is_allowed && plugin.has_settings(&cx.policy));
                match (purpose, usable) {
                    (Reuse::Pin(wanted), _) => self.pin(plugin.number(), usable, wanted, cx),
                    (Reuse::Rollback { failed }, Some(plugin)) => {
                        self.fall_back(Some(&failed), cx.factory.renew(plugin), cx);
                    }
                    (Reuse::Rollback { failed }, None) => self.search_fallback(Some(failed), cx),
                }
            }
            Event::CrdsInstalled { promotion: Some(promotion), result: Ok(()) } => {
                self.promote(promotion, cx)
            }
            Event::CrdsInstalled { promotion: Some(promotion), result: Err(error) } => {
                self.abandon(&promotion.plugin, ConditionReason::InstallFailed, &error.to_string());
            }
            Event::CrdsInstalled { promotion: None, result } => {
                self.crd_check = Some(CrdCheck { at: cx.now, error: result.err() });
            }
            Event::Forbidden { plugin, error } => self.ban(&plugin, &error, cx),
            Event::Resolved { previous, plugin } => {
                if self.revisions.substitute(&previous, plugin) {
                    self.rollback.resume();
                    self.actions.push(Action::Publish);
                }
            }
            Event::Audited => self.latency.check(self.revisions.active(), self.rollout.settings()),
            Event::PolicyChanged { previous } => self.follow_policy(&previous, cx),
            Event::Tick(observed) => {
                if !self.contain(cx) {
                    self.advance(&observed, cx);
                }
            }
            Event::RejectionRecorded { facts, number } => self.revisions.number_rejected(&facts, number),
            Event::Recorded(observed) => {
                self.agree(observed, cx);
                self.start_catching_up(cx);
                self.actions.extend(crds::check(self, cx));
            }
        }

        if self.revisions.confine(self.namespaces.as_ref(), cx) {
            // A search in progress is for the revision that was replaced.
            self.rollback.resume();
            self.actions.push(Action::Publish);
        }
        take(&mut self.actions)
    }
}

// === From the object to the request ===

impl Lifecycle {
    fn load_builtin(&mut self, is_missing: bool, cx: &Context<'_>) {
        self.request.begin_due_retry(&self.object, cx);
        let spec = if is_missing { self.builtin_spec() } else { PluginSpec::builtin(&self.object.name) };
        let wanted = Wanted::new(&spec, 0);
        if !is_missing || self.configure(&spec, &wanted) {
            self.stage(wanted, Source::spec(spec), StagingMode::Rollout, cx);
        }
    }

    fn reconcile(&mut self, Version { spec, namespaces, observed }: Version, cx: &Context<'_>) {
        self.request.begin_due_retry(&self.object, cx);
        let previous = replace(&mut self.object.uid, observed.uid.clone());
        if !previous.is_empty() && previous != observed.uid {
            self.reset(cx);
        }

        if let Ok(spec) = &spec {
            self.pin.observe(spec, &observed, self.agreement.leads(), &self.object, cx);
        }
        if self.trial.observe(&observed) && self.is_refused_by_trial() {
            self.request.invalidate();
        }
        self.refresh(observed.clone(), cx);
        if self.object.called.is_empty() {
            self.object.called.clone_from(&observed.plugin);
        }
        if let Some(namespaces) = namespaces.ok().filter(|namespaces| *namespaces != self.namespaces) {
            self.namespaces = namespaces;
            // The changed spec starts a new rollout.
            self.rollout.end();
            self.actions.push(Action::Publish);
        }

        let is_first = !replace(&mut self.is_reconciled, true);
        let spec = match spec {
            Ok(spec) if spec.is_enabled() => spec,
            Ok(_) => return self.disable(observed.generation),
            Err(error) => {
                self.request.answer(None, observed.generation);
                return self.reject(&unstaged(error.into()), Vec::new(), cx);
            }
        };

        let wanted = Wanted::new(&spec, observed.generation);
        if !is_first || self.active().is_some_and(|active| !active.builtin) {
            return self.request(spec, wanted, cx);
        }
        self.configure(&spec, &wanted);
        if let Some(restart) = Restart::new(spec, wanted, self, cx) {
            self.resume(restart, cx);
        }
    }

    /// Applies the parts of a spec that need no staging. Returns whether the rest must be staged.
    fn configure(&mut self, spec: &PluginSpec, wanted: &Wanted) -> bool {
        // The fingerprint omits the rollout, but that may be why the revision was refused.
        if self.rollout.configure(spec.rollout.clone().unwrap_or_default())
            && self.verdict.reason() == ConditionReason::RolloutImpossible
        {
            self.request.invalidate();
        }
        if self.finalizers.configure(spec.stranded_finalizers.clone())
            && self.verdict.reason() == ConditionReason::StrandedFinalizers
        {
            self.request.invalidate();
        }
        // The new generation may ask for a shadow, which needs no trial.
        if self.is_refused_by_trial() && !self.is_staging() && wanted.generation != self.request.generation()
        {
            self.request.invalidate();
        }
        self.history_limit = spec.history();
        self.request.observe(wanted)
    }

    fn request(&mut self, spec: PluginSpec, wanted: Wanted, cx: &Context<'_>) {
        if !self.configure(&spec, &wanted) {
            return;
        }

        if let Some(number) = spec.pinned() {
            self.rollout.end();
            self.agreement.discard_held();
            return match self.revisions.usable(number).cloned() {
                Some(plugin) => self.actions.push(Action::Authorize { plugin, purpose: Reuse::Pin(wanted) }),
                None => self.pin(number, None, wanted, cx),
            };
        }

        // A revision that is active, or was before a restart, has passed its rollout, and its module may be available locally.
        let current = self.active().filter(|_| !self.is_behind()).map(|active| active.number());
        let number = current.unwrap_or_else(|| self.agreement.agreed().number());
        let record = self.object.is_recorded_as(number, &spec, cx).then_some(number);

        // So has one that the operator had forbidden, if the spec shows that it has the same module.
        let is_exact = !spec.source.is_fetched() || !spec.digest.is_empty();
        let was_banned = self.request.is_banned() && self.observed().candidate == 0;
        let stopped = self.agreement.agreed().history.stopped().filter(|_| was_banned);
        let resumes = is_exact && stopped.is_some_and(|number| self.object.is_recorded_as(number, &spec, cx));

        let is_proven = current.is_none() && (record.is_some() || resumes);
        let mode = if is_proven { StagingMode::Immediate } else { StagingMode::Rollout };
        self.stage(wanted, Source::Spec { spec: Box::new(spec), record }, mode, cx);
    }

    /// Activates an earlier revision: immediately if it is `loaded`, and otherwise once it is staged.
    fn pin(&mut self, number: u64, loaded: Option<&Arc<ActivePlugin>>, wanted: Wanted, cx: &Context<'_>) {
        if let Some(plugin) = loaded {
            if self.revisions.take_standby(|standby| Arc::ptr_eq(standby, plugin)).is_some() {
                self.offer(Arc::new(cx.factory.renew(plugin)), cx);
            } else {
                self.verdict = Verdict::active(plugin);
                self.actions.push(Action::Publish);
            }
            self.request = Request::fulfilled(wanted);
        } else if self.object.recorded_spec(number, cx).is_some() {
            self.stage(wanted, Source::Record(number), StagingMode::Immediate, cx);
        } else {
            let name = revisions::name(&self.object.name, number);
            self.request.answer(Some(wanted.fingerprint), wanted.generation);
            self.reject(&unstaged(StageError::RevisionNotFound { name }), Vec::new(), cx);
        }
    }

    fn resume(&mut self, restart: Restart, cx: &Context<'_>) {
        match restart.next(self, cx) {
            restart::Step::Restore { source, wanted, number, is_builtin, then } => {
                if number > 0 {
                    self.catch_up.set_restored(number, is_builtin);
                }
                self.stage(wanted, source, StagingMode::Restore(number), cx);
                self.read_scope();
                self.actions.push(Action::Then(Event::Restored(then).into()));
            }
            restart::Step::Keep(wanted, restored) => {
                self.request.answer(Some(wanted.fingerprint), wanted.generation);

                // After an upgrade, this release's module gets its own revision, which replaces the recorded one.
                if restored.builtin {
                    restored.number.store(0, Ordering::Relaxed);
                    self.agreement.retract();
                }
            }
            restart::Step::Abandoned(wanted, message) => {
                self.request.answer(Some(wanted.fingerprint), wanted.generation);
                self.request.cancel_retry();
                self.verdict.adopt_rollback(message);
                self.actions.push(Action::Publish);
            }
            restart::Step::Stage(wanted, source, mode) => self.stage(wanted, source, mode, cx),
            restart::Step::Request(wanted, spec) => self.request(*spec, wanted, cx),
        }
    }

    fn stage(&mut self, wanted: Wanted, source: Source, mode: StagingMode, cx: &Context<'_>) {
        self.agreement.discard_held();
        self.trial.cancel();
        self.actions.push(self.request.stage(wanted, source, mode, cx));
    }

    /// Stages the spec again only if the new policy can change the result.
    fn follow_policy(&mut self, previous: &PluginPolicy, cx: &Context<'_>) {
        let is_outdated = match self.verdict.state() {
            PluginState::Refused => true,
            PluginState::RolledBack => !previous.has_same_settings(&cx.policy, self.object.policy_name()),
            _ => self.is_staging() || self.newest().is_some_and(|plugin| !plugin.has_settings(&cx.policy)),
        };
        if is_outdated {
            self.request.repeat(cx.now);
        }
        self.catch_up.cancel();
        if !self.is_behind() {
            self.catch_up.forget_error();
        }

        // The audit after a change of the policy does not see a revision that is still being staged.
        if let Some(Search { failed }) = self.rollback.finish(cx.now) {
            self.search_fallback(failed, cx);
        }
    }

    fn disable(&mut self, generation: i64) {
        let object = &self.object;
        if self.verdict.state() != PluginState::Disabled
            && object.has_builtin
            && is_on_by_default(&object.called)
        {
            tracing::warn!(plugin = object.name, "a built-in admission plugin is disabled by spec.enabled");
        }

        let Self { object, is_reconciled, namespaces, history_limit, pin, mut agreement, actions, .. } =
            take(self);
        agreement.retract();
        agreement.discard_held();
        agreement.forget_fallback();
        *self = Self {
            object,
            is_reconciled,
            namespaces,
            history_limit,
            pin,
            agreement,
            actions,
            ..Self::default()
        };

        self.request = Request::empty(generation);
        self.verdict = Verdict::disabled();
        self.actions.push(Action::Publish);
    }

    /// Forgets a plugin whose object was replaced by another with the same name.
    fn reset(&mut self, cx: &Context<'_>) {
        let old = replace(self, Self::new(&self.object.name, self.object.has_builtin));
        self.object.uid = old.object.uid.clone();
        self.actions.extend([Action::Forget, Action::Publish]);

        let Some(active) = old.active().filter(|active| active.builtin || self.object.has_builtin) else {
            return;
        };
        self.revisions = Revisions::inherit(active.clone());
        self.object.called.clone_from(&old.object.called);

        if !active.builtin {
            self.search_fallback(Some(active.clone()), cx);
        } else if !old.is_moving() && old.verdict.state() == PluginState::Active {
            self.request.answer(old.request.fingerprint().map(str::to_owned), 0);
            self.verdict = old.verdict;
        }
    }
}

// === From the request to the rollout and the agreement ===

impl Lifecycle {
    fn finish_request(&mut self, result: Option<Result<Arc<ActivePlugin>, Refusal>>, cx: &Context<'_>) {
        let Some((staging, result)) = self.request.finish(result.is_some()).zip(result) else { return };

        let admitted = result.and_then(|plugin| {
            plugin.name().clone_into(&mut self.object.called);

            let mode = match staging.mode {
                StagingMode::Rollout => self.rollout.first_mode(&plugin, self.active().map(Arc::as_ref), cx),
                StagingMode::Immediate | StagingMode::Restore(_) => Ok(None),
            };
            let started = mode.and_then(|mode| match mode {
                Some(mode) => self.enter(&plugin, mode, cx),
                None => {
                    self.offer(plugin.clone(), cx);
                    Ok(())
                }
            });
            started.map_err(|error| Refusal::of(&plugin, error.into(), Stage::Shadow))
        });

        let Err(refusal) = admitted else {
            self.verdict.stages.passed = staging.progress.passed();
            return self.request.succeed();
        };
        if let StagingMode::Restore(number @ 1..) = staging.mode {
            self.catch_up.fail(number, &refusal.error, cx.now);

            // The defaults must not stand in for the recorded settings. An admission plugin keeps them for the requests that
            // are exempt, and the others are rejected.
            let is_builtin = self.catch_up.is_builtin(number);
            self.revisions
                .remove_active(|defaults| is_builtin && defaults.manifest().kind != Kind::Admission);
        }

        // Catching up would fail in the same way, so the first refusal can already report that.
        let agreed = self.agreement.agreed().number();
        let is_unfetched =
            matches!(refusal.error, StageError::Fetch(_)) && self.request.is_recorded_as(agreed);
        if is_unfetched && self.is_behind() && !self.has_failed_to_load() {
            self.catch_up.fail(agreed, &refusal.error, cx.now);
        }
        self.reject(&refusal, staging.progress.passed(), cx);
    }

    fn reject(&mut self, refusal: &Refusal, mut passed: Vec<(Stage, Duration)>, cx: &Context<'_>) {
        let Refusal { error, stage, facts } = refusal;
        let refused = Verdict::refused(error, stage.clone(), self.own_active().map(Arc::as_ref));
        if refused.message != self.verdict.message {
            tracing::warn!(plugin = self.object.name, reason = error.reason().as_str(), %error, "plugin was refused");
        }
        passed.retain(|(passed, _)| passed != stage);
        self.verdict = refused;
        self.verdict.stages.passed = passed;

        self.request.fail(refusal, cx.now);
        self.rollout.end();
        self.agreement.discard_held();
        self.revisions.set_rejected(facts.clone().map(|facts| Rejected {
            facts,
            number: 0,
            stage: Stage::Refused,
            message: error.to_string(),
        }));
        self.actions.extend([Action::CountRefusal(error.reason()), Action::Publish]);
    }

    fn enter(
        &mut self,
        plugin: &Arc<ActivePlugin>,
        mode: Mode,
        cx: &Context<'_>,
    ) -> Result<(), RolloutError> {
        let active = self.revisions.active().map(Arc::as_ref);
        self.rollout.enter(plugin.clone(), mode, active, self.request.generation(), cx)?;
        tracing::info!(plugin = self.object.name, revision = plugin.revision, ?mode, "plugin is a candidate");

        self.revisions.set_rejected(None);
        self.verdict = take(&mut self.verdict).into_candidate(plugin, mode);
        self.actions.push(Action::Publish);
        Ok(())
    }

    fn advance(&mut self, latest: &Observed, cx: &Context<'_>) {
        let is_tried = self.candidate().is_some_and(|candidate| self.trial.is_running(candidate.serial));
        if is_tried || self.adopt_failed_trial(cx) {
            return;
        }

        let leads = cx.role.leads_for(self.kind());
        let step = match leads {
            false => self.rollout.follow(latest),
            // While another revision is staged, the rollout settings belong to that one.
            true if self.is_staging() => None,
            true => self.rollout.lead(&self.agreement, &mut self.verdict, cx),
        };

        if leads && matches!(step, Some(Step::Promote(_))) && self.try_shadow(cx) {
            return;
        }

        match step {
            Some(Step::Promote(promotion)) if leads && crds::needs_crds_first(&promotion.plugin) => {
                let plugin = promotion.plugin.clone();
                let changes = Changes::CreateAndUpdate;
                self.actions.push(Action::InstallCrds { plugin, changes, promotion: Some(promotion) });
            }
            Some(Step::Promote(promotion)) => self.promote(promotion, cx),
            Some(Step::Abandon { plugin, reason, cause }) => self.abandon(&plugin, reason, &cause),
            None => {}
        }
    }

    fn promote(&mut self, Promotion { plugin, next }: Promotion, cx: &Context<'_>) {
        let Some(mode) = next else { return self.activate(plugin, cx) };
        if let Err(error) = self.enter(&plugin, mode, cx) {
            self.abandon(&plugin, ConditionReason::Incomparable, &error.to_string());
        }
    }

    fn abandon(&mut self, plugin: &ActivePlugin, reason: ConditionReason, cause: &str) {
        tracing::warn!(plugin = self.object.name, digest = %plugin.digest(), reason = reason.as_str(), cause, "candidate was abandoned");
        self.verdict = take(&mut self.verdict).into_abandoned(
            reason.clone(),
            cause,
            plugin,
            self.active().map(Arc::as_ref),
        );

        self.rollout.end();
        self.revisions.set_rejected(Some(Rejected::new(
            plugin,
            Stage::RolledBack,
            self.verdict.message.clone(),
        )));
        self.actions.extend([Action::CountRollback(reason), Action::Publish]);
    }

    /// Activates a staged revision, or holds it until the leader has activated it. Embedded modules are not held, because
    /// masters of different releases have different ones.
    fn offer(&mut self, plugin: Arc<ActivePlugin>, cx: &Context<'_>) {
        if self.agreement.is_agreed(&plugin)
            || plugin.builtin
            || cx.role.leads_for(Some(plugin.manifest().kind))
        {
            return self.activate(plugin, cx);
        }

        self.verdict = Verdict::held();
        self.rollout.end();
        self.agreement.hold(plugin);
        self.actions.push(Action::Publish);
    }

    /// Activates a revision that was staged or passed its rollout. The previous one goes on standby.
    fn activate(&mut self, plugin: Arc<ActivePlugin>, cx: &Context<'_>) {
        tracing::info!(plugin = self.object.name, revision = plugin.revision, digest = %plugin.digest(), "plugin is active");

        let decision = if self.revisions.retire_active() { Decision::Update } else { Decision::Replacement };
        if self.is_reconciled && cx.role.leads_for(Some(plugin.manifest().kind)) {
            self.agreement.decide(decision);
        }

        self.verdict = take(&mut self.verdict).into_active(&plugin);
        self.request.set_banned(false);
        self.rollout.end();
        self.revisions.set_rejected(None);
        self.set_active(plugin);
    }

    /// Replaces the active revision, and forgets the problems of the previous one.
    fn set_active(&mut self, plugin: Arc<ActivePlugin>) {
        proven::apply(&plugin, self.observed());
        self.revisions.set_active(plugin);

        self.crd_check = None;
        self.rollback = Rollback::default();
        if !self.is_behind() {
            self.catch_up.forget_error();
        }
        self.actions.push(Action::Publish);
    }
}

// === From the agreement to the other parts ===

impl Lifecycle {
    /// Reads the status. A follower takes over the leader's verdict, so that it survives if this master becomes the leader.
    fn refresh(&mut self, observed: Arc<Observed>, cx: &Context<'_>) {
        if let Some(active) = self.active() {
            proven::apply(active, &observed);
        }

        let kind = self.newest().map(|plugin| plugin.manifest().kind).or(observed.kind);
        let has_adopted = self.agreement.refresh(observed.clone(), cx.role.leads_for(kind));
        if !has_adopted || !self.is_settled() || self.candidate().is_some() {
            return;
        }

        let is_tried_again = observed.is_current && observed.candidate > 0;
        if let Some(message) = &observed.rolled_back {
            self.verdict.adopt_rollback(message.clone());
            self.agreement.discard_held();
            self.request.cancel_retry();
        } else if is_tried_again
            && self.verdict.state() == PluginState::RolledBack
            && !self.request.has_retry()
        {
            self.request.repeat(cx.now);
        }
    }

    /// Records this master's decision if it leads, and otherwise applies the leader's.
    fn agree(&mut self, observed: Arc<Observed>, cx: &Context<'_>) {
        if observed.uid != self.object.uid {
            return;
        }
        self.refresh(observed, cx);

        match self.agreement.release() {
            // This master has become the leader before its predecessor had finished the trial.
            Some(Release::Activate(plugin))
                if !self.is_agreed(&plugin) && self.trial_runner(&plugin, cx).is_some() =>
            {
                self.request.repeat(cx.now);
                self.actions.push(Action::Wake);
            }
            Some(Release::Activate(plugin)) => self.activate(plugin, cx),
            Some(Release::Restage) => self.request.repeat(cx.now),
            None => {}
        }
        if self.leads() && !self.revisions.is_orphan() {
            self.record_decision(cx);
        }
        if self.leads() && self.is_settled() {
            self.actions.extend(self.pin.cleanup(self.agreement.observed()));
        }

        if !self.agreement.is_deciding() && !self.is_behind() {
            self.revisions.take_standby(|standby| standby.number() != self.agreement.fallback());
        }
    }

    fn record_decision(&mut self, cx: &Context<'_>) {
        // One master's plugin policy does not stop a plugin that the others allow.
        let number = self.agreement.agreed().number();
        let is_banned = self.is_withdrawn()
            && cx.peers(self.observed()).iter().all(|peer| peer.running(number).is_none());
        if is_banned || self.verdict.state() == PluginState::Disabled && self.is_settled() {
            self.agreement.record_stop();
        }

        let Some(active) = self.active().filter(|active| active.number() > 0).cloned() else { return };
        if self.agreement.is_deciding() {
            // Rollbacks wait for the decision to be recorded.
            self.actions.push(Action::Wake);
        }

        let is_requested = self.is_settled() && self.verdict.state() == PluginState::Active;
        if self.agreement.record(&active, is_requested)
            && let Some(left) = self.revisions.take_standby(|left| left.number() != self.agreement.fallback())
        {
            let message = format!("rolled back to revision {}", active.number());
            self.revisions.set_rejected(Some(Rejected::new(&left, Stage::RolledBack, message)));
        }
    }

    fn start_catching_up(&mut self, cx: &Context<'_>) {
        let is_promoted = self.candidate().is_some_and(|candidate| self.is_agreed(&candidate.plugin));
        let is_behind = self.is_behind() && (self.leads() || self.observed().is_current && !is_promoted);
        let needs_settings = self.needs_settings(&cx.policy) && !self.is_due(cx);
        if self.is_settled() && (is_behind || needs_settings) {
            let Some(fetch) = self.catch_up.start(basis(self), cx) else { return };
            self.actions.push(fetch);
            self.read_scope();
        }
    }

    /// Without a scope, every request would wait for an admission plugin that is not loaded.
    fn read_scope(&mut self) {
        let agreed = self.agreement.agreed();
        if agreed.scope.is_none() && self.observed().kind == Some(Kind::Admission) {
            self.actions.push(Action::ReadScope(agreed.number()));
        }
    }

    /// Activates the agreed revision, unless the cluster has moved on.
    fn finish_catching_up(&mut self, result: Staged, cx: &Context<'_>) {
        let is_needed = self.is_behind() || self.needs_settings(&cx.policy);
        let finished = self.catch_up.finish(&basis(self)).filter(|_| is_needed);
        let Some((is_requested, result)) = finished.zip(result) else { return };
        let number = self.agreement.agreed().number();

        let plugin = match result {
            Ok(plugin) => plugin,
            Err(Refusal { error, .. }) => {
                if self.load_error().is_none() {
                    tracing::warn!(plugin = self.object.name, revision = number, %error, "cannot load the active revision");
                }
                return self.catch_up.fail(number, &error, cx.now);
            }
        };
        tracing::info!(plugin = self.object.name, revision = number, "loaded the cluster's active revision");

        if self.observed().rolled_back.is_none() {
            self.agreement.discard_held();
            self.rollout.end();
            if is_requested {
                self.verdict = Verdict::active(&plugin);
                self.request.succeed();
            } else {
                // The spec was staged, or is being compared, beside another revision.
                self.request.repeat(cx.now);
            }
        }
        self.set_active(Arc::new(plugin));
    }
}

// === From a revision that fails or is forbidden to its replacement ===

impl Lifecycle {
    /// Returns whether a rollback begins, which only the leader decides. A standby takes over immediately. Otherwise the last
    /// good recorded revision, or the built-in plugin of that name, takes over once it is staged.
    fn contain(&mut self, cx: &Context<'_>) -> bool {
        // The fallback is not known until the activation has been recorded.
        let Some(failed) = self.active().filter(|_| !self.agreement.is_deciding()).cloned() else {
            return false;
        };
        let leads = cx.role.leads_for(self.kind());
        if leads && self.rollback.is_pausing(cx.now) {
            return false;
        }

        self.rollback.examine(&failed, self.latency.violation(&failed));
        if !leads || self.is_behind() || rollback_cause(self, cx).is_none() {
            return false;
        }

        let is_usable = |standby: &&Arc<ActivePlugin>| {
            // A built-in plugin may not have been recorded.
            !standby.health.report().open
                && (standby.number() == 0 || self.object.can_replace(standby.number(), &failed, cx))
        };
        match self.revisions.standby().filter(is_usable).cloned() {
            Some(plugin) => {
                self.actions.push(Action::Authorize { plugin, purpose: Reuse::Rollback { failed } })
            }
            None => self.search_fallback(Some(failed), cx),
        }
        true
    }

    fn search_fallback(&mut self, failed: Option<Arc<ActivePlugin>>, cx: &Context<'_>) {
        let standby = self.revisions.standby().map_or(0, |standby| standby.number());
        let sources = self.object.fallbacks(failed.as_deref(), [standby, self.agreement.fallback()], cx);
        self.actions.push(self.rollback.search(failed, sources, cx));
    }

    /// Activates an earlier revision in place of `failed`.
    fn fall_back(&mut self, failed: Option<&ActivePlugin>, to: ActivePlugin, cx: &Context<'_>) {
        tracing::warn!(plugin = self.object.name, to = %to.digest(), "rolled the plugin back to another revision");

        let mut has_lost_update = false;
        if let Some(failed) = failed.filter(|_| !self.revisions.is_orphan()) {
            let elsewhere = self.agreement.failures_elsewhere(failed.number(), cx);
            self.verdict = Verdict::rolled_back(failed, &to, rollback_cause(self, cx), elsewhere);
            has_lost_update = self.agreement.discard_held();
            self.agreement.decide(Decision::Rollback);
            self.revisions.set_rejected(Some(Rejected::new(
                failed,
                Stage::RolledBack,
                self.verdict.message.clone(),
            )));
        } else {
            self.verdict.message.push_str("; the built-in plugin is active instead");
        }

        self.set_active(Arc::new(to));
        self.revisions.take_standby(|_| true);
        self.agreement.forget_fallback();

        // A candidate was compared with the failed revision.
        if self.rollout.end() || has_lost_update {
            self.request.repeat(cx.now);
        }
        if self.verdict.state() == PluginState::RolledBack {
            self.actions.push(Action::CountRollback(ConditionReason::RolledBack));
        }
        self.actions.push(Action::Wake);
    }

    /// Takes a revision out of use. The built-in plugin of that name takes over, if there is one.
    fn ban(&mut self, plugin: &Arc<ActivePlugin>, error: &StageError, cx: &Context<'_>) {
        tracing::warn!(plugin = self.object.name, digest = %plugin.digest(), %error, "plugin is no longer allowed to run");
        self.actions.extend([Action::CountRefusal(error.reason()), Action::Publish, Action::Wake]);

        let is_banned = |loaded: &Arc<ActivePlugin>| Arc::ptr_eq(loaded, plugin);
        if self.revisions.take_standby(is_banned).is_some() {
            self.agreement.forget_fallback();
        }
        let was_candidate = self.candidate().is_some_and(|it| is_banned(&it.plugin)) && self.rollout.end();
        let was_active = self.revisions.remove_active(is_banned);
        if !was_candidate && !was_active {
            return;
        }

        self.verdict = Verdict::refused(error, Stage::Verify, self.active().map(Arc::as_ref));
        self.revisions.set_rejected(Some(Rejected::new(plugin, Stage::Refused, error.to_string())));
        self.request.set_banned(true);
        self.request.repeat(cx.now);

        if was_active {
            self.agreement.retract();
            self.catch_up.fail(plugin.number(), error, cx.now);
            self.search_fallback(None, cx);
        }
    }
}

/// The refusal of an object that cannot even be staged.
const fn unstaged(error: StageError) -> Refusal {
    Refusal { error, stage: Stage::Verify, facts: None }
}

fn basis(life: &Lifecycle) -> Basis {
    Basis {
        number: life.agreement.agreed().number(),
        fingerprint: life.request.fingerprint().map(str::to_owned),
    }
}

/// Why the active revision must be rolled back, according to this master or another live one.
fn rollback_cause(life: &Lifecycle, cx: &Context<'_>) -> Option<RollbackCause> {
    let remote = || rollback::remote_cause(&life.agreement, life.request.generation(), cx);
    life.rollback.local_cause().cloned().or_else(|| life.is_called_on_followers().then(remote)?)
}
