//! Rechecks that staged revisions may still run, because the policy, keys and roles can change.
//!
//! All revisions are checked when the policy changes, and periodically because role changes are not announced. A
//! revision that is no longer allowed stops immediately. The built-in plugin of that name takes over, if there is one.

use super::catch_up::LoadError;
use super::entry::{LatencyWatch, Rejected};
use super::report::PluginStatus;
use super::revisions::REFUSED;
use super::stage::{Stage, check_origin};
use super::{PluginManager, Session, confinement};
use crate::access::Reader;
use crate::environment::Revision;
use crate::object::StageError;
use crate::rollout::MIN_SAMPLES;
use crate::set::ActivePlugin;
use orlop_plugin::Kind;
use std::sync::Arc;

/// The number of consecutive failed latency checks at which an active revision counts as too slow.
const MAX_SLOW_CHECKS: u32 = 3;

impl PluginManager {
    /// Checks that the operator still allows the revision to run.
    async fn check_allowed(&self, plugin: &ActivePlugin) -> Result<(), StageError> {
        if plugin.builtin {
            return Ok(());
        }
        let policy = self.policy.borrow().clone();
        let facts = &plugin.facts;
        check_origin(&facts.spec, &policy)?;
        let (source, signature) = (&facts.spec.source, facts.signature.as_deref());
        policy.signatures().check(&plugin.object, source, facts.digest, signature)?;

        let namespaces = confinement::effective(facts, self.current_namespaces(&plugin.object).as_ref());
        let reader = Reader {
            object: &plugin.object,
            manifest: plugin.manifest(),
            grants: &plugin.grants,
            namespaces: namespaces.as_ref(),
        };
        reader.check(self.stager.access.as_ref(), &self.stager.discovery).await?;

        let revision = Revision {
            object: &plugin.object,
            uid: &self.uid(&plugin.object),
            manifest: plugin.manifest(),
            spec: &facts.spec,
            namespaces: namespaces.as_ref(),
        };
        self.stager.environment.check_prerequisites(&revision).await
    }

    /// Whether an earlier revision may be reactivated unchanged: it is allowed, and the policy still gives it the same
    /// settings.
    pub(super) async fn may_reactivate(&self, plugin: &ActivePlugin) -> bool {
        self.matches_policy(plugin) && self.check_allowed(plugin).await.is_ok()
    }

    fn matches_policy(&self, plugin: &ActivePlugin) -> bool {
        let policy = self.policy.borrow().clone();
        let spec = &plugin.facts.spec;
        let Ok(limits) = spec.limits() else { return false };
        let (old, manifest) = (&plugin.options, plugin.manifest());
        let new = policy.options(&plugin.object, manifest, plugin.builtin, limits, spec.config.as_ref());
        (&new.config, new.limits, new.deadline) == (&old.config, old.limits, old.deadline)
            && policy.failure_policy(&manifest.name, spec.failure_policy()) == plugin.failure_policy
    }

    /// Stops the revisions that are no longer allowed, and checks the latency of the others.
    pub(super) async fn audit(self: &Arc<Self>, session: &mut Session) {
        let all: Vec<(String, Arc<ActivePlugin>)> = {
            let entries = self.entries.lock();
            let each = entries.iter().flat_map(|(name, entry)| {
                let candidate = entry.candidate.iter().map(|r| &r.candidate.plugin);
                let plugins = entry.active.iter().chain(&entry.standby).chain(candidate);
                plugins.map(move |plugin| (name.clone(), plugin.clone()))
            });
            each.collect()
        };
        for (name, plugin) in all {
            match self.check_allowed(&plugin).await {
                Ok(()) | Err(StageError::UnknownScope(_)) => {}
                Err(error @ StageError::Review(_)) => {
                    tracing::warn!(plugin = name, %error, "the plugin keeps running")
                }
                Err(error) => self.ban(session, &name, &plugin, &error),
            }
        }
        self.entries.lock().values_mut().for_each(super::Entry::check_latency);
    }

    /// Whether an audit could find anything.
    pub(super) fn is_audited(&self) -> bool {
        let entries = self.entries.lock();
        let foreign = |e: &super::Entry| e.active.iter().chain(&e.standby).any(|p| !p.builtin);
        entries.values().any(|e| foreign(e) || e.candidate.is_some() || e.rollout.has_deadline())
    }

    /// Takes a revision out of use.
    fn ban(
        self: &Arc<Self>,
        session: &mut Session,
        name: &str,
        plugin: &Arc<ActivePlugin>,
        error: &StageError,
    ) {
        tracing::warn!(plugin = name, digest = %plugin.digest(), %error, "plugin is no longer allowed to run");
        let decided = self.with_entry(name, |entry| {
            if entry.standby.take_if(|standby| Arc::ptr_eq(standby, plugin)).is_some() {
                entry.fallback = 0;
            }
            let tried = entry.candidate.take_if(|c| Arc::ptr_eq(&c.candidate.plugin, plugin)).is_some();
            let decided = entry.active.take_if(|active| Arc::ptr_eq(active, plugin)).is_some();
            if decided {
                entry.decision = None;
                entry.last_load_error = Some(LoadError::new(plugin.number(), error));
            }
            if tried || decided {
                let message = error.to_string();
                let active = entry.active.as_deref();
                entry.standing = PluginStatus::refused(error.reason(), &message, Stage::Verify, active);
                entry.banned = true;
                entry.rejected = Some(Rejected {
                    facts: plugin.facts.clone(),
                    number: plugin.number(),
                    stage: REFUSED,
                    message,
                });
                // Stage the object's spec again under the current policy.
                entry.again();
            }
            decided
        });
        self.counts.refused(name, error.reason());
        self.publish();
        self.changed.notify_one();
        if decided {
            self.look_for_fallback(session, name, None);
        }
    }
}

impl super::Entry {
    /// Checks the active revision's latency since the last check, once there are enough samples.
    pub(super) fn check_latency(&mut self) {
        let Some(active) = self.active.as_ref().filter(|_| self.rollout.has_deadline()) else {
            self.pace = None;
            return;
        };
        let now = active.health.latency.snapshot();
        match self.pace.as_mut().filter(|pace| pace.revision == active.revision) {
            None => {
                let revision = active.revision;
                self.pace = Some(LatencyWatch { revision, judged: now, late: 0, violation: None });
            }
            Some(pace) => {
                let since = now.since(&pace.judged);
                if since.count() < MIN_SAMPLES {
                    return;
                }
                let mut violation = self.rollout.is_late(since.quantile(0.99));
                if violation.is_some() && active.manifest().kind == Kind::Admission {
                    // Clients choose how slow their requests are, and must not be able to roll a policy back.
                    active.health.request_baseline();
                    let fastest = now.quantile(0.0);
                    violation = violation.filter(|_| self.rollout.is_late(fastest).is_some());
                }
                pace.judged = now;
                pace.late = if violation.is_some() { pace.late + 1 } else { 0 };
                pace.violation = violation.filter(|_| pace.late >= MAX_SLOW_CHECKS);
            }
        }
    }
}
