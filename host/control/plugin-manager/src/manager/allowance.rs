//! Whether what was staged once may still run: policy, keys and roles change while plugins run.
//!
//! All are looked at when the policy changes, and now and then, since roles change without a word. What may not run
//! any more is asked nothing more at once: the built-in plugin of that name decides, or none.

use super::entry::{Pace, Rejected};
use super::report::Standing;
use super::revisions::REFUSED;
use super::stage::{Stage, check_origin};
use super::{PluginManager, Session};
use crate::access;
use crate::object::StageError;
use crate::rollout::ENOUGH;
use crate::set::ActivePlugin;
use orlop_plugin::Kind;
use std::sync::Arc;

/// So often in a row an active revision may be too slow.
const LATE: u32 = 3;

impl PluginManager {
    /// Whether the operator still wants it to run.
    async fn check_allowed(&self, plugin: &ActivePlugin) -> Result<(), StageError> {
        if plugin.builtin {
            return Ok(());
        }
        let policy = self.policy.borrow().clone();
        let facts = &plugin.facts;
        check_origin(&facts.spec, &policy)?;
        let (source, signature) = (&facts.spec.source, facts.signature.as_deref());
        policy.signatures().check(&plugin.object, source, facts.digest, signature)?;
        access::check_shown(self.stager.access.as_ref(), &plugin.object, plugin.manifest(), &plugin.grants)
            .await
    }

    /// Whether a revision that ran may run again as it is: it is allowed, and the policy gives it what it gave it then.
    pub(super) async fn may_return(&self, plugin: &ActivePlugin) -> bool {
        self.is_as_policy_wants(plugin) && self.check_allowed(plugin).await.is_ok()
    }

    fn is_as_policy_wants(&self, plugin: &ActivePlugin) -> bool {
        let policy = self.policy.borrow().clone();
        let spec = &plugin.facts.spec;
        let Ok(limits) = spec.limits() else { return false };
        let (old, manifest) = (&plugin.options, plugin.manifest());
        let new = policy.options(&plugin.object, manifest, plugin.builtin, limits, spec.config.as_ref());
        (&new.config, new.limits, new.deadline) == (&old.config, old.limits, old.deadline)
            && policy.failure_policy(&manifest.name, spec.failure_policy()) == plugin.failure_policy
    }

    /// Ends what may not run any more, and judges how fast the others answer.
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
            if let Err(error) = self.check_allowed(&plugin).await {
                self.ban(session, &name, &plugin, &error);
            }
        }
        self.entries.lock().values_mut().for_each(super::Entry::keep_pace);
    }

    /// Whether there is anything that an audit could find.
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
        tracing::warn!(plugin = name, digest = %plugin.digest(), %error, "plugin may not run any more");
        let decided = self.with_entry(name, |entry| {
            if entry.standby.take_if(|standby| Arc::ptr_eq(standby, plugin)).is_some() {
                entry.fallback = 0;
            }
            let tried = entry.candidate.take_if(|c| Arc::ptr_eq(&c.candidate.plugin, plugin)).is_some();
            let decided = entry.active.take_if(|active| Arc::ptr_eq(active, plugin)).is_some();
            if tried || decided {
                let message = error.to_string();
                let active = entry.active.as_deref();
                entry.standing = Standing::refused(error.reason(), &message, Stage::Verify, active);
                entry.banned = true;
                entry.rejected = Some(Rejected {
                    facts: plugin.facts.clone(),
                    number: plugin.number(),
                    stage: REFUSED,
                    message,
                });
                // What the object asks for is judged by what holds now.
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
    /// Judges what the active revision answered since it was judged last, as soon as that is enough.
    pub(super) fn keep_pace(&mut self) {
        let Some(active) = self.active.as_ref().filter(|_| self.rollout.has_deadline()) else {
            self.pace = None;
            return;
        };
        let now = active.health.latency.snapshot();
        match self.pace.as_mut().filter(|pace| pace.revision == active.revision) {
            None => {
                let revision = active.revision;
                self.pace = Some(Pace { revision, judged: now, late: 0, fault: None });
            }
            Some(pace) => {
                let since = now.since(&pace.judged);
                if since.count() < ENOUGH {
                    return;
                }
                let mut fault = self.rollout.is_late(since.quantile(0.99));
                if fault.is_some() && active.manifest().kind == Kind::Admission {
                    // Clients choose how slow their requests are, and must not be able to roll a policy back.
                    active.health.request_baseline();
                    let fastest = now.quantile(0.0);
                    fault = fault.filter(|_| self.rollout.is_late(fastest).is_some());
                }
                pace.judged = now;
                pace.late = if fault.is_some() { pace.late + 1 } else { 0 };
                pace.fault = fault.filter(|_| pace.late >= LATE);
            }
        }
    }
}
