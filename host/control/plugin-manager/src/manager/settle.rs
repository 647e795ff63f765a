//! Handles the result of a staging, and changes that need no staging.

use super::agreement::Decision;
use super::catch_up::LoadError;
use super::entry::{Entry, Rejected, Staging};
use super::report::{self, PluginStatus, State};
use super::revisions::{self, REFUSED};
use super::stage::{Refusal, Stage};
use super::{PluginManager, Session};
use crate::names::Names;
use crate::object::{PluginSpec, StageError};
use crate::set::ActivePlugin;
use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use std::sync::Arc;
use std::time::Instant;

impl PluginManager {
    /// Completes staging `serial`, unless a later one has started.
    pub(super) fn settle(&self, name: &str, serial: u64, result: Result<ActivePlugin, Refusal>) {
        let staging = {
            let mut entries = self.entries.lock();
            let Some(entry) = entries.get_mut(name) else { return };
            match entry.staging.take() {
                Some(staging) if staging.serial == serial => staging,
                later => {
                    entry.staging = later;
                    return;
                }
            }
        };
        self.counts.passed(&staging.progress.passed());
        // Another plugin may have taken its name meanwhile.
        let result = result.and_then(|plugin| match self.stager.names.check(name, &plugin.facts.names) {
            Ok(()) => Ok(plugin),
            Err(error) => {
                let (facts, passed) = (Some(plugin.facts.clone()), staging.progress.passed());
                Err(Refusal { error, stage: Stage::Verify, facts, passed })
            }
        });
        self.with_entry(name, |entry| entry.generation = entry.generation.max(staging.generation));
        match result {
            Ok(plugin) => {
                self.with_entry(name, |entry| plugin.name().clone_into(&mut entry.called));
                self.admit(name, Arc::new(plugin), &staging);
            }
            Err(refusal) => self.reject(name, &refusal),
        }
    }

    fn admit(&self, name: &str, plugin: Arc<ActivePlugin>, staging: &Staging) {
        let passed = staging.progress.passed();
        let begun = match staging.at_once {
            true => Ok(false),
            false => self.try_candidate(name, &plugin),
        };
        match begun {
            Ok(true) => {}
            Ok(false) => self.offer(name, plugin),
            Err(error) => {
                let facts = Some(plugin.facts.clone());
                return self.reject(name, &Refusal { error, stage: Stage::Shadow, facts, passed });
            }
        }
        self.with_entry(name, |entry| {
            entry.standing.passed = passed;
            entry.retry = None;
            entry.wants = None;
        });
    }

    /// Activates a revision that was staged or passed its rollout. The previous one goes on standby.
    pub(super) fn activate(&self, name: &str, plugin: Arc<ActivePlugin>) {
        tracing::info!(plugin = name, revision = plugin.revision, digest = %plugin.digest(), "plugin is active");
        self.with_entry(name, |entry| {
            let before = std::mem::take(&mut entry.standing);
            let is_unusable = entry.active.as_ref().is_some_and(|old| old.health.report().open);
            if !is_unusable {
                entry.standby = entry.active.take();
            }
            if entry.seen && self.leads_for(plugin.manifest().kind) {
                entry.decision = Some(if is_unusable { Decision::Replacement } else { Decision::Update });
            }
            entry.candidate = None;
            entry.rejected = None;
            entry.banned = false;
            entry.standing = PluginStatus {
                passed: before.passed,
                shadow: before.shadow,
                canary: before.canary,
                ..PluginStatus::active(&plugin)
            };
            entry.set_active(plugin);
        });
        self.publish();
    }

    fn reject(&self, name: &str, refusal: &Refusal) {
        let Refusal { error, stage, facts, passed } = refusal;
        self.counts.refused(name, error.reason());
        let changed = self.with_entry(name, |entry| {
            let message = error.to_string();
            let refused = PluginStatus::refused(error.reason(), &message, *stage, entry.active.as_deref());
            let changed = refused.message != entry.standing.message;
            let passed = passed.iter().filter(|(s, _)| s != stage).copied().collect();
            entry.standing = PluginStatus { passed, ..refused };
            entry.candidate = None;
            entry.held = None;
            entry.banned = error.is_ban();
            let wants_name = matches!(error, StageError::NameTaken { .. });
            entry.wants = facts.as_ref().filter(|_| wants_name).map(|facts| facts.names.clone());
            entry.rejected =
                facts.clone().map(|facts| Rejected { facts, number: 0, stage: REFUSED, message });
            if error.is_retryable() {
                entry.try_later(error);
            } else {
                entry.retry = None;
            }
            changed
        });
        if changed {
            tracing::warn!(plugin = name, reason = error.reason(), %error, "plugin was refused");
        }
        self.publish();
    }

    /// Refuses an object that cannot even be staged.
    pub(super) fn refuse(&self, name: &str, generation: i64, error: StageError) {
        self.with_entry(name, |entry| {
            // Stage the next spec even if it equals the previous one.
            entry.staged = None;
            entry.staging = None;
            entry.seen = true;
            entry.generation = generation;
        });
        self.reject(name, &Refusal { error, stage: Stage::Verify, facts: None, passed: Vec::new() });
    }

    pub(super) fn disable(&self, name: &str, generation: i64) {
        self.with_entry(name, |entry| {
            *entry = Entry {
                standing: PluginStatus::disabled(),
                generation,
                seen: true,
                uid: std::mem::take(&mut entry.uid),
                called: std::mem::take(&mut entry.called),
                history: entry.history,
                observed: entry.observed.clone(),
                leads: entry.leads,
                agreed: std::mem::take(&mut entry.agreed),
                ..Entry::default()
            };
        });
        self.publish();
    }

    pub(super) fn retire(&self, name: &str) {
        if self.entries.lock().remove(name).is_some() {
            self.counts.forget(name);
            tracing::info!(plugin = name, "plugin was removed");
            self.publish();
        }
    }

    /// Activates an earlier revision: immediately if it is on standby, and otherwise once it is staged.
    pub(super) async fn pin(
        self: &Arc<Self>,
        session: &mut Session,
        object: &Object,
        number: u64,
        fingerprint: String,
    ) {
        let (name, generation) = (object.name(), object.meta().generation);
        let (active, standby) = self.with_entry(name, |entry| {
            entry.candidate = None;
            entry.held = None;
            let is_it = |plugin: &&Arc<ActivePlugin>| plugin.number() == number;
            let active = entry.active.as_ref().filter(is_it).filter(|a| !a.health.report().open);
            (active.cloned(), entry.standby.as_ref().filter(is_it).cloned())
        });
        let is_active = active.is_some();
        if let Some(plugin) = active.or(standby)
            && self.may_reactivate(&plugin).await
        {
            if is_active {
                self.with_entry(name, |entry| {
                    entry.standing = PluginStatus::active(&plugin);
                    entry.banned = false;
                    entry.wants = None;
                });
                self.publish();
            } else {
                self.with_entry(name, |entry| entry.standby = None);
                self.offer(name, Arc::new(self.renew(&plugin)));
            }
            self.with_entry(name, |entry| {
                entry.staged = Some(fingerprint);
                entry.staging = None;
                entry.generation = generation;
                entry.retry = None;
            });
            return;
        }
        let Some((spec, kept)) = self.recorded(session, object, number).await else {
            let missing = StageError::RevisionNotFound { name: revisions::name(name, number) };
            self.refuse(name, generation, missing);
            self.with_entry(name, |entry| entry.staged = Some(fingerprint));
            return;
        };
        let task = self.begin(name, spec, kept, generation, true);
        self.spawn(session, name, fingerprint, task);
    }

    /// Restores the active revision from its `PluginRevision` after a restart. Returns whether the spec needs no
    /// staging, because it matches that revision or was abandoned earlier.
    pub(super) async fn resume(
        self: &Arc<Self>,
        session: &mut Session,
        object: &Object,
        spec: &PluginSpec,
        fingerprint: &str,
    ) -> bool {
        let (name, uid, generation) = (object.name(), object.uid(), object.meta().generation);
        let (active, _) = report::revisions(object);
        let abandoned = report::rolled_back(object);
        let runs_already = self
            .entries
            .lock()
            .get(name)
            .is_some_and(|e| e.active.is_some() && e.staged.as_deref() == Some(fingerprint));
        let same = spec.pinned().is_none() && session.revision_store.is_same(name, uid, active, spec);
        if runs_already && abandoned.is_none() && (same || spec.rollout.is_none()) {
            return false;
        }

        let restored = self.restore(session, object, active, abandoned.is_some()).await;
        if restored && same && abandoned.is_none() {
            self.with_entry(name, |entry| {
                entry.staged = Some(fingerprint.to_owned());
                // After an upgrade, this release's module gets its own revision, which replaces the recorded one.
                if let Some(embedded) = entry.active.as_ref().filter(|active| active.builtin) {
                    embedded.number.store(0, std::sync::atomic::Ordering::Relaxed);
                    entry.decision = None;
                }
            });
            return true;
        }
        if abandoned.is_some()
            && self.builtins.iter().any(|(n, _)| *n == name)
            && self
                .entries
                .lock()
                .get(name)
                .is_none_or(|e| e.active.is_none() && !e.rejects_own_record(active))
        {
            let (serial, task) = self.begin(name, PluginSpec::builtin(name), None, generation, true);
            let result = task.await;
            self.settle(name, serial, result);
        }
        // An abandoned spec is not retried until its object changes.
        let Some(message) = abandoned else {
            return self.try_again(session, object, spec, fingerprint).await;
        };
        self.with_entry(name, |entry| {
            entry.staged = Some(fingerprint.to_owned());
            entry.generation = generation;
            entry.standing = PluginStatus {
                state: State::RolledBack,
                reason: "RolledBack",
                message,
                ..std::mem::take(&mut entry.standing)
            };
        });
        self.publish();
        true
    }

    /// Activates a recorded revision if its module is available locally. If the object's spec was abandoned, nothing
    /// else would fetch the module, so it is also fetched from its source.
    async fn restore(
        self: &Arc<Self>,
        session: &Session,
        object: &Object,
        number: u64,
        is_given_up: bool,
    ) -> bool {
        let (name, generation) = (object.name(), object.meta().generation);
        let Some((recorded, kept)) = self.recorded(session, object, number).await else { return false };
        if recorded.is_builtin() {
            self.with_entry(name, |entry| entry.builtin_revision = number);
        }
        let is_fetched = recorded.source.is_fetched();
        let is_here = kept.is_some();
        if !(is_here || is_given_up && is_fetched) {
            return false;
        }
        let (serial, task) = self.begin(name, recorded, kept, generation, true);
        let result = if is_here {
            task.await
        } else {
            tokio::time::timeout(self.startup_timeout, task).await.unwrap_or_else(|_| Err(Refusal::late()))
        };
        if let Err(refusal) = &result {
            self.with_entry(name, |entry| {
                entry.last_load_error = Some(LoadError::new(number, &refusal.error));

                // The defaults must not stand in for the recorded settings. An admission plugin keeps them for the
                // requests that are exempt, and the others are rejected.
                if entry.rejects_own_record(number) {
                    entry.active.take_if(|defaults| defaults.manifest().kind != Kind::Admission);
                }
            });
        }
        let restored = result.is_ok();
        self.settle(name, serial, result);
        if !is_here {
            // A retry would stage the abandoned spec.
            self.with_entry(name, |entry| entry.retry = None);
        }
        restored
    }

    /// Stages the former shadow or canary revision from its record, if the object still requests it and its module is
    /// available locally. Returns whether it does.
    async fn try_again(
        self: &Arc<Self>,
        session: &mut Session,
        object: &Object,
        spec: &PluginSpec,
        fingerprint: &str,
    ) -> bool {
        let (name, uid, number) = (object.name(), object.uid(), report::number(object, "candidateRevision"));
        let is_it = spec.source.is_fetched() && spec.pinned().is_none();
        if number == 0 || !is_it || !session.revision_store.is_same(name, uid, number, spec) {
            return false;
        }
        let Some((recorded, Some(kept))) = self.recorded(session, object, number).await else { return false };
        let task = self.begin(name, recorded, Some(kept), object.meta().generation, false);
        self.spawn(session, name, fingerprint.to_owned(), task);
        true
    }

    /// Returns the plugins whose staging retry is due.
    pub(super) fn due(&self) -> Vec<String> {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        let is_free = |name: &str, wants: &Option<Names>| {
            wants.as_ref().is_some_and(|wants| self.stager.names.check(name, wants).is_ok())
        };
        let due = entries
            .iter_mut()
            .filter(|(name, e)| e.retry.is_some_and(|(at, _)| at <= now) || is_free(name, &e.wants));
        due.map(|(name, entry)| {
            entry.staged = None;
            entry.wants = None;
            // The new staging schedules its own retry.
            entry.retry = entry.retry.map(|(_, n)| (now + std::time::Duration::from_secs(300), n));
            name.clone()
        })
        .collect()
    }

    /// Whether any work in progress needs polling because it sends no notification.
    pub(super) fn is_moving(&self) -> bool {
        self.entries.lock().values().any(|e| e.candidate.is_some() || e.staging.is_some())
    }

    /// Whether anything must be checked again soon.
    pub(super) fn is_waiting(&self) -> bool {
        let now = Instant::now();
        let falls = |e: &Entry| e.fallback_not_before.is_some_and(|until| until > now);
        let waits =
            |e: &Entry| e.retry.is_some() || falls(e) || e.is_draining() || e.held.is_some() || e.is_behind();
        self.entries.lock().values().any(waits)
    }

    /// Creates missing `PluginRevision`s and updates their stages. Returns whether all writes succeeded.
    pub(super) async fn record(&self, session: &Session) -> bool {
        let names: Vec<String> = self.entries.lock().keys().cloned().collect();
        let mut complete = true;
        for name in names {
            if let Err(error) = self.record_one(session, &name).await {
                tracing::warn!(plugin = %name, %error, "the revisions of a plugin could not be written");
                complete = false;
            }
        }
        complete
    }

    /// Removes the modules on disk to which no `PluginRevision` refers.
    pub(super) async fn sweep(&self, session: &Session) {
        let modules = &self.stager.modules;
        let kept = modules.digests().await;
        modules
            .sweep(kept.into_iter().filter(|digest| session.revision_store.refers_to(digest)).collect())
            .await;
    }

    async fn record_one(&self, session: &Session, name: &str) -> Result<(), orlop_client::ApiError> {
        let Some(object) = session.cache.get("", name) else { return Ok(()) };
        let running = self.entries.lock().get(name).and_then(|entry| {
            entry
                .active
                .clone()
                .filter(|active| entry.leads && *entry.uid == *object.uid() && entry.is_agreed(active))
        });
        if let Some(active) = running {
            session.revision_store.recreate(&object, &active.facts, active.number()).await?;
        }

        let (unrecorded, rejected) = {
            let entries = self.entries.lock();
            let Some(entry) = entries.get(name) else { return Ok(()) };
            let candidate = entry.candidate.iter().map(|r| &r.candidate.plugin);
            let plugins = entry.standby.iter().chain(&entry.active).chain(&entry.held).chain(candidate);
            let unrecorded: Vec<_> = plugins.filter(|p| p.number() == 0).cloned().collect();
            (unrecorded, entry.rejected.as_ref().filter(|r| r.number == 0).map(|r| r.facts.clone()))
        };
        let changed = !unrecorded.is_empty() || rejected.is_some();
        for plugin in unrecorded {
            let number = session.revision_store.record(&object, &plugin.facts).await?;
            plugin.number.store(number, std::sync::atomic::Ordering::Relaxed);
        }
        if let Some(facts) = rejected {
            let number = session.revision_store.record(&object, &facts).await?;
            self.with_entry(name, |entry| {
                if let Some(rejected) = entry.rejected.as_mut().filter(|r| Arc::ptr_eq(&r.facts, &facts)) {
                    rejected.number = number;
                }
            });
        }
        self.agree(name);
        let (stages, used, history) = {
            let entries = self.entries.lock();
            let Some(entry) = entries.get(name) else { return Ok(()) };
            if !entry.leads {
                return Ok(());
            }
            (entry.stages(), entry.used(), entry.history)
        };
        if changed {
            session.revision_store.prune(name, object.uid(), history, &used).await;
        }
        session.revision_store.tell(name, object.uid(), stages.into_iter().collect()).await
    }
}
