//! What follows when a staging ends, and what needs none.

use super::entry::{Earlier, Entry, Rejected, Staging};
use super::report::{self, Standing, State};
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
    /// Ends staging `serial`, unless a later one has begun.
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
        // Another one may have taken its name meanwhile.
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
                self.with_entry(name, |entry| {
                    plugin.name().clone_into(&mut entry.called);
                    entry.earlier = None;
                });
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
            Ok(false) => self.activate(name, plugin),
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

    /// What was staged, or passed its rollout, decides from now on; what decided before goes on standby.
    pub(super) fn activate(&self, name: &str, plugin: Arc<ActivePlugin>) {
        tracing::info!(plugin = name, revision = plugin.revision, digest = %plugin.digest(), "plugin is active");
        self.with_entry(name, |entry| {
            let before = std::mem::take(&mut entry.standing);
            if let Some(old) = entry.active.take()
                && !old.health.report().open
            {
                entry.fallback = old.number();
                entry.standby = Some(old);
            }
            entry.candidate = None;
            entry.rejected = None;
            (entry.banned, entry.orphan, entry.falling) = (false, false, None);
            entry.standing = Standing {
                passed: before.passed,
                shadow: before.shadow,
                canary: before.canary,
                ..Standing::active(&plugin)
            };
            entry.active = Some(plugin);
        });
        self.publish();
    }

    fn reject(&self, name: &str, refusal: &Refusal) {
        let Refusal { error, stage, facts, passed } = refusal;
        self.counts.refused(name, error.reason());
        let is_news = self.with_entry(name, |entry| {
            let message = error.to_string();
            let refused = Standing::refused(error.reason(), &message, *stage, entry.active.as_deref());
            let is_news = refused.message != entry.standing.message;
            let passed = passed.iter().filter(|(s, _)| s != stage).copied().collect();
            entry.standing = Standing { passed, ..refused };
            entry.candidate = None;
            if !matches!(error, StageError::Fetch { .. }) {
                entry.earlier = None;
            }
            entry.banned = error.is_ban();
            let wants_name = matches!(error, StageError::NameTaken { .. });
            entry.wants = facts.as_ref().filter(|_| wants_name).map(|facts| facts.names.clone());
            entry.rejected =
                facts.clone().map(|facts| Rejected { facts, number: 0, stage: REFUSED, message });
            if error.is_retryable() {
                entry.try_later();
            } else {
                entry.retry = None;
            }
            is_news
        });
        if is_news {
            tracing::warn!(plugin = name, reason = error.reason(), %error, "plugin was refused");
        }
        self.publish();
    }

    /// Refuses an object that cannot even be staged.
    pub(super) fn refuse(&self, name: &str, generation: i64, error: StageError) {
        self.with_entry(name, |entry| {
            // Whatever comes next is news, even what was there before.
            entry.staged = None;
            entry.staging = None;
            entry.seen = true;
            entry.generation = generation;
        });
        self.reject(name, &Refusal { error, stage: Stage::Verify, facts: None, passed: Vec::new() });
    }

    pub(super) fn disable(&self, name: &str, generation: i64) {
        self.with_entry(name, |entry| {
            let fallback = entry.active.as_ref().map_or(entry.fallback, |a| a.number());
            *entry = Entry {
                standing: Standing::disabled(),
                generation,
                seen: true,
                uid: std::mem::take(&mut entry.uid),
                called: std::mem::take(&mut entry.called),
                history: entry.history,
                fallback,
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

    /// Makes a plugin run an earlier revision: at once where it is on standby, else as soon as it is staged.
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
            let is_it = |plugin: &&Arc<ActivePlugin>| plugin.number() == number;
            let active = entry.active.as_ref().filter(is_it).filter(|a| !a.health.report().open);
            (active.cloned(), entry.standby.as_ref().filter(is_it).cloned())
        });
        let is_active = active.is_some();
        if let Some(plugin) = active.or(standby)
            && self.may_return(&plugin).await
        {
            if is_active {
                self.with_entry(name, |entry| {
                    entry.standing = Standing::active(&plugin);
                    entry.banned = false;
                    entry.wants = None;
                });
                self.publish();
            } else {
                self.with_entry(name, |entry| entry.standby = None);
                self.activate(name, Arc::new(self.renew(&plugin)));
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

    /// After a restart: brings back what ran, from its `PluginRevision`. Returns whether the spec needs no
    /// staging, because it is what ran, or was given up before.
    pub(super) async fn resume(
        self: &Arc<Self>,
        session: &mut Session,
        object: &Object,
        spec: &PluginSpec,
        fingerprint: &str,
    ) -> bool {
        let (name, uid, generation) = (object.name(), object.uid(), object.meta().generation);
        let (active, standby) = report::revisions(object);
        self.with_entry(name, |entry| entry.fallback = standby);
        let given_up = report::rolled_back(object);
        let runs_already = self
            .entries
            .lock()
            .get(name)
            .is_some_and(|e| e.active.is_some() && e.staged.as_deref() == Some(fingerprint));
        if runs_already && given_up.is_none() {
            return false;
        }
        let kind = report::said(object, "kind");
        let kind = [Kind::Scheduler, Kind::Controller, Kind::Admission, Kind::Cloud]
            .into_iter()
            .find(|k| k.as_str() == kind);
        let earlier =
            kind.filter(|_| active > 0).map(|kind| Earlier { number: active, kind, is_awaited: false });
        self.with_entry(name, |entry| entry.earlier = earlier);
        let same = spec.pinned().is_none() && session.ledger.is_same(name, uid, active, spec);
        let restored = self.restore(session, object, active, given_up.is_some()).await;
        if restored && same && given_up.is_none() {
            self.with_entry(name, |entry| entry.staged = Some(fingerprint.to_owned()));
            return true;
        }
        if given_up.is_some()
            && self.builtins.iter().any(|(n, _)| *n == name)
            && self.entries.lock().get(name).is_none_or(|e| e.active.is_none())
        {
            let (serial, task) = self.begin(name, PluginSpec::builtin(name), None, generation, true);
            let result = task.await;
            self.settle(name, serial, result);
        }
        // What was given up before is not tried again until its object changes.
        let Some(message) = given_up else { return self.try_again(session, object, spec, fingerprint).await };
        self.with_entry(name, |entry| {
            entry.staged = Some(fingerprint.to_owned());
            entry.generation = generation;
            entry.standing = Standing {
                state: State::RolledBack,
                reason: "RolledBack",
                message,
                ..std::mem::take(&mut entry.standing)
            };
        });
        self.publish();
        true
    }

    /// Has a revision decide as its record says, where its module is here. Where the object was given up and so nothing
    /// else would ask the source, that is asked, too.
    async fn restore(
        self: &Arc<Self>,
        session: &Session,
        object: &Object,
        number: u64,
        is_given_up: bool,
    ) -> bool {
        let (name, generation) = (object.name(), object.meta().generation);
        let Some((recorded, kept)) = self.recorded(session, object, number).await else { return false };
        let is_fetched = recorded.source.is_fetched();
        let is_here = kept.is_some();
        if !(is_here || is_given_up && is_fetched) {
            return false;
        }
        let (serial, task) = self.begin(name, recorded, kept, generation, true);
        let result = if is_here {
            task.await
        } else {
            tokio::time::timeout(self.patience, task).await.unwrap_or_else(|_| Err(Refusal::late()))
        };
        let restored = result.is_ok();
        self.settle(name, serial, result);
        if !is_here {
            // Another try would be of what was given up.
            self.with_entry(name, |entry| entry.retry = None);
        }
        restored
    }

    /// Has the revision that was in shadow or canary staged from its record, where that is what the object asks for and its
    /// module is here. Returns whether it does.
    async fn try_again(
        self: &Arc<Self>,
        session: &mut Session,
        object: &Object,
        spec: &PluginSpec,
        fingerprint: &str,
    ) -> bool {
        let (name, uid, number) = (object.name(), object.uid(), report::number(object, "candidateRevision"));
        let is_it = spec.source.is_fetched() && spec.pinned().is_none();
        if number == 0 || !is_it || !session.ledger.is_same(name, uid, number, spec) {
            return false;
        }
        let Some((recorded, Some(kept))) = self.recorded(session, object, number).await else { return false };
        let task = self.begin(name, recorded, Some(kept), object.meta().generation, false);
        self.spawn(session, name, fingerprint.to_owned(), task);
        true
    }

    /// Names of plugins whose staging is to be tried again now.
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
            // A staging that goes on plans the next try itself.
            entry.retry = entry.retry.map(|(_, n)| (now + std::time::Duration::from_secs(300), n));
            name.clone()
        })
        .collect()
    }

    /// Whether something goes on that nobody tells of.
    pub(super) fn is_moving(&self) -> bool {
        self.entries.lock().values().any(|e| e.candidate.is_some() || e.staging.is_some())
    }

    /// Whether something is to be looked at again soon.
    pub(super) fn is_waiting(&self) -> bool {
        let now = Instant::now();
        let falls = |e: &Entry| e.falling.is_some_and(|until| until > now);
        let waits = |e: &Entry| e.retry.is_some() || falls(e) || e.is_draining();
        self.entries.lock().values().any(waits)
    }

    /// Writes `PluginRevision`s for what has none yet, and how far each is. Returns whether all was written.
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
        modules.sweep(kept.into_iter().filter(|digest| session.ledger.refers_to(digest)).collect()).await;
    }

    async fn record_one(&self, session: &Session, name: &str) -> Result<(), orlop_client::ApiError> {
        let Some(object) = session.cache.get("", name) else { return Ok(()) };
        let (unrecorded, rejected) = {
            let entries = self.entries.lock();
            let Some(entry) = entries.get(name) else { return Ok(()) };
            let candidate = entry.candidate.iter().map(|r| &r.candidate.plugin);
            let plugins = entry.standby.iter().chain(&entry.active).chain(candidate);
            let unrecorded: Vec<_> = plugins.filter(|p| p.number() == 0).cloned().collect();
            (unrecorded, entry.rejected.as_ref().filter(|r| r.number == 0).map(|r| r.facts.clone()))
        };
        let is_news = !unrecorded.is_empty() || rejected.is_some();
        for plugin in unrecorded {
            let number = session.ledger.record(&object, &plugin.facts).await?;
            plugin.number.store(number, std::sync::atomic::Ordering::Relaxed);
        }
        if let Some(facts) = rejected {
            let number = session.ledger.record(&object, &facts).await?;
            self.with_entry(name, |entry| {
                if let Some(rejected) = entry.rejected.as_mut().filter(|r| Arc::ptr_eq(&r.facts, &facts)) {
                    rejected.number = number;
                }
            });
        }
        let (stages, used, history) = {
            let entries = self.entries.lock();
            let Some(entry) = entries.get(name) else { return Ok(()) };
            if !self.speaker.speaks_for(entry.kind()) {
                return Ok(());
            }
            (entry.stages(), entry.used(), entry.history)
        };
        if is_news {
            session.ledger.prune(name, object.uid(), history, &used).await;
        }
        session.ledger.tell(name, object.uid(), stages.into_iter().collect()).await
    }
}
