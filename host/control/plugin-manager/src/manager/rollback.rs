//! Rolls back an active revision that keeps failing or is too slow on any master. Only the leader decides that.

use super::agreement::Decision;
use super::entry::{Entry, Rejected};
use super::observed::RollbackCause;
use super::report::{PluginStatus, State};
use super::revisions::ROLLED_BACK;
use super::stage::{Progress, Request};
use super::{PluginManager, Session};
use crate::health::Health;
use crate::object::{Fetched, PluginSpec};
use crate::policy::PluginPolicy;
use crate::set::ActivePlugin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// The delay before a failed search for a fallback is retried.
const FALLBACK_RETRY: Duration = Duration::from_secs(30);
/// The time limit of a search for a fallback.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A fallback: its revision number, its spec, and its module if the record holds it.
type FallbackSource = (u64, PluginSpec, Option<Fetched>);

/// The result of a search for a fallback, and the revision that it replaces, if any.
pub(super) struct FallbackResult {
    name: String,
    failed: Option<Arc<ActivePlugin>>,
    found: Option<ActivePlugin>,
    /// The plugin policy when the search began.
    policy: Arc<PluginPolicy>,
}

/// Why the active revision does not work on this master.
fn local_cause(entry: &Entry, active: &ActivePlugin) -> Option<RollbackCause> {
    if let Some(violation) = entry.violation() {
        return Some(RollbackCause {
            too_slow: true,
            message: format!("{} was too slow: {violation}", active.digest()),
        });
    }
    if !active.health.take_tripped() && !active.health.is_open() {
        return None;
    }

    let report = active.health.report();
    let last = report.last.map(|(_, message)| message).unwrap_or_default();
    let message = format!("{} failed {} times, last: {last}", active.digest(), report.failures);
    Some(RollbackCause { too_slow: false, message })
}

impl PluginManager {
    /// Rolls back revisions that failed too often or are too slow. A standby takes over immediately. Otherwise the last
    /// good recorded revision, or the built-in plugin of that name, takes over once it is staged.
    pub(super) async fn contain(self: &Arc<Self>, session: &mut Session) {
        let now = Instant::now();
        let mut failing = Vec::new();
        for (name, entry) in self.entries.lock().iter_mut() {
            // The fallback is not known until the activation has been recorded.
            let Some(active) = entry.active.clone().filter(|_| entry.decision.is_none()) else { continue };
            let leads = self.leadership.leads_for(entry.kind());
            if leads && entry.fallback_not_before.is_some_and(|until| until > now) {
                continue;
            }

            entry.rollback_cause = local_cause(entry, &active);
            if leads && !entry.is_behind() && self.rollback_cause(entry).is_some() {
                failing.push((name.clone(), active));
            }
        }

        for (name, failed) in failing {
            let standby = self.with_entry(&name, |entry| entry.standby.clone());
            if let Some(standby) = standby
                && !standby.health.report().open
                && self.may_reactivate(&standby).await
            {
                self.fall_back(&name, Some(&failed), self.renew(&standby));
            } else {
                self.look_for_fallback(session, &name, Some(failed));
            }
        }
    }

    /// Why the active revision must be rolled back, according to this master or another live one.
    fn rollback_cause(&self, entry: &Entry) -> Option<RollbackCause> {
        entry.rollback_cause.clone().or_else(|| {
            self.peers(&entry.observed)
                .iter()
                .filter(|peer| peer.is_live && entry.is_called_on_followers())
                .find_map(|peer| {
                    let report = peer.running(entry.agreed.number())?;
                    let cause = report
                        .rollback_cause
                        .as_ref()
                        .filter(|_| report.observed_generation == entry.generation)?;
                    Some(RollbackCause {
                        message: format!("{} (on master {})", cause.message, peer.name),
                        ..*cause
                    })
                })
        })
    }

    /// Starts staging a replacement for `failed`. The known fallback is remembered until that finishes.
    pub(super) fn look_for_fallback(
        self: &Arc<Self>,
        session: &mut Session,
        name: &str,
        failed: Option<Arc<ActivePlugin>>,
    ) {
        let mut ways: Vec<FallbackSource> = Vec::new();
        if let (Some(failed), Some(object)) = (&failed, session.cache.get("", name)) {
            let mut numbers =
                self.with_entry(name, |e| vec![e.standby.as_ref().map_or(0, |s| s.number()), e.fallback]);
            numbers.dedup();
            for number in numbers.into_iter().filter(|n| *n > 0 && *n != failed.number()) {
                let found = session.revision_store.find(name, object.uid(), number);
                ways.extend(found.map(|(spec, module)| (number, spec, module)));
            }
        }
        let embedded = self.builtins.iter().any(|(n, _)| *n == name);
        if embedded && failed.as_ref().is_none_or(|f| !f.builtin) {
            ways.push((0, PluginSpec::builtin(name), None));
        }
        let wait = if ways.is_empty() { FALLBACK_RETRY } else { TIMEOUT };
        self.with_entry(name, |entry| entry.fallback_not_before = Some(Instant::now() + wait));
        if ways.is_empty() {
            return;
        }
        let (manager, name) = (self.clone(), name.to_owned());
        let policy = self.policy.borrow().clone();
        session.fallback_not_before.spawn(async move {
            for (number, spec, module) in ways {
                let kept = manager.stager.kept(number, &spec, module).await;
                let (request, progress) = manager.request(&name, spec, kept, manager.next_serial());
                if let Ok(found) = manager.stager.stage(request, &progress).await {
                    return FallbackResult { name, failed, found: Some(found), policy };
                }
            }
            FallbackResult { name, failed, found: None, policy }
        });
    }

    /// Activates the fallback that was found, unless another revision has become active meanwhile.
    pub(super) fn finish_fallback(
        self: &Arc<Self>,
        session: &mut Session,
        finish_fallback: Result<FallbackResult, tokio::task::JoinError>,
    ) {
        let FallbackResult { name, failed, found, policy } = match finish_fallback {
            Ok(finish_fallback) => finish_fallback,
            Err(error) if error.is_cancelled() => return,
            Err(error) => {
                tracing::error!(%error, "the search for a revision to roll back to was aborted");
                return;
            }
        };
        let is_awaited = self.entries.lock().get(&name).is_some_and(|entry| {
            entry.fallback_not_before.is_some()
                && match (&failed, &entry.active) {
                    (Some(failed), Some(active)) => Arc::ptr_eq(failed, active),
                    (failed, active) => failed.is_none() && active.is_none(),
                }
        });
        if !is_awaited {
            return;
        }

        // The audit after a policy change does not see a revision that is still being staged.
        if !Arc::ptr_eq(&policy, &self.policy.borrow()) {
            return self.look_for_fallback(session, &name, failed);
        }

        match found.filter(|plugin| self.stager.names.check(&plugin.object, &plugin.facts.names).is_ok()) {
            Some(plugin) => self.fall_back(&name, failed.as_deref(), plugin),
            None => self
                .with_entry(&name, |entry| entry.fallback_not_before = Some(Instant::now() + FALLBACK_RETRY)),
        }
    }

    /// Activates an earlier revision in place of `failed`.
    fn fall_back(&self, name: &str, failed: Option<&ActivePlugin>, to: ActivePlugin) {
        tracing::warn!(plugin = name, to = %to.digest(), "rolled the plugin back to another revision");
        let to = Arc::new(to);
        let rolled_back = self.with_entry(name, |entry| {
            if let Some(failed) = failed.filter(|_| !entry.orphan) {
                let cause = self.rollback_cause(entry);
                let reason =
                    if cause.as_ref().is_some_and(|cause| cause.too_slow) { "TooSlow" } else { ROLLED_BACK };
                let cause = cause
                    .map_or_else(|| format!("{} failed repeatedly", failed.digest()), |cause| cause.message);
                entry.standing = PluginStatus::rolled_back(failed, &to, reason, &cause);
                entry.standing.failures =
                    entry.standing.failures.saturating_add(self.failures_elsewhere(entry, failed.number()));
                entry.decision = Some(Decision::Rollback);
                entry.rejected = Some(Rejected {
                    facts: failed.facts.clone(),
                    number: failed.number(),
                    stage: ROLLED_BACK,
                    message: entry.standing.message.clone(),
                });
            } else {
                entry.standing.message.push_str("; the built-in plugin is active instead");
            }
            entry.set_active(to);
            entry.standby = None;
            entry.fallback = 0;
            // The candidate was compared with the failed revision, so restart the comparison.
            if entry.candidate.take().is_some() {
                entry.again();
            }
            entry.standing.state == State::RolledBack
        });
        if rolled_back {
            self.counts.rolled_back(name, ROLLED_BACK);
        }
        self.publish();
        self.changed.notify_one();
    }

    /// Builds the input of a staging.
    pub(super) fn request(
        &self,
        name: &str,
        spec: PluginSpec,
        kept: Option<(u64, Fetched)>,
        serial: u64,
    ) -> (Request, Arc<Progress>) {
        let (number, kept) = kept.map_or((0, None), |(number, kept)| (number, Some(kept)));
        let current_namespaces = self.current_namespaces(name);
        let request = Request {
            object: name.to_owned(),
            uid: self.uid(name),
            spec,
            kept,
            policy: self.policy.borrow().clone(),
            current_namespaces,
            revision: serial,
            number,
            health: Arc::new(Health::new(self.changed.clone())),
            metrics: self.counts.custom(name),
        };
        (request, Arc::default())
    }

    /// Returns a copy of the revision with fresh health.
    pub(crate) fn renew(&self, plugin: &ActivePlugin) -> ActivePlugin {
        ActivePlugin {
            object: plugin.object.clone(),
            revision: self.next_serial(),
            compiled: plugin.compiled.clone(),
            options: plugin.options.clone(),
            failure_policy: plugin.failure_policy,
            health: Arc::new(Health::new(self.changed.clone())),
            builtin: plugin.builtin,
            facts: plugin.facts.clone(),
            namespaces: plugin.namespaces.clone(),
            grants: plugin.grants.clone(),
            number: AtomicU64::new(plugin.number()),
            outbound: plugin.outbound.clone(),
            metrics: plugin.metrics.clone(),
        }
    }
}
