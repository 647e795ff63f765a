//! What becomes of an active revision that keeps failing, or is too slow.

use super::entry::Rejected;
use super::report::{Standing, State};
use super::revisions::ROLLED_BACK;
use super::stage::{Progress, Request};
use super::{PluginManager, Session};
use crate::health::Health;
use crate::object::{Fetched, PluginSpec};
use crate::set::ActivePlugin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// Time until what could not be had is looked for again.
const AGAIN: Duration = Duration::from_secs(30);
/// Longest time that looking for something to go back to may take.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Something to go back to: number of its record, what it asks for, and its module where the record holds it.
type Way = (u64, PluginSpec, Option<Fetched>);

/// What was found to go back to, instead of a revision or, where there is none, of nothing.
pub(super) struct Fallen {
    name: String,
    failed: Option<Arc<ActivePlugin>>,
    found: Option<ActivePlugin>,
}

impl PluginManager {
    /// Rolls back what failed too often or is too slow, where there is something to roll back to: what is on standby,
    /// at once; else the last good revision from its record, or the built-in plugin of that name, once it is staged.
    pub(super) async fn contain(self: &Arc<Self>, session: &mut Session) {
        let now = Instant::now();
        let failing: Vec<(String, Arc<ActivePlugin>)> = {
            let entries = self.entries.lock();
            let decides = entries.iter().filter_map(|(n, e)| Some((n, e, e.active.as_ref()?)));
            let idle = decides.filter(|(_, e, _)| e.falling.is_none_or(|until| until <= now));
            let failing = idle.filter(|(_, e, plugin)| {
                let tripped = plugin.health.take_tripped();
                tripped || plugin.health.report().open || e.fault().is_some()
            });
            failing.map(|(name, _, plugin)| (name.clone(), plugin.clone())).collect()
        };
        for (name, failed) in failing {
            let standby = self.with_entry(&name, |entry| entry.standby.clone());
            if let Some(standby) = standby
                && !standby.health.report().open
                && self.may_return(&standby).await
            {
                self.fall_back(&name, Some(&failed), self.renew(&standby));
            } else {
                self.look_for_fallback(session, &name, Some(failed));
            }
        }
    }

    /// Begins to stage what could decide instead of `failed`; what is known to go back to stays known until that ends.
    pub(super) fn look_for_fallback(
        self: &Arc<Self>,
        session: &mut Session,
        name: &str,
        failed: Option<Arc<ActivePlugin>>,
    ) {
        let mut ways: Vec<Way> = Vec::new();
        if let (Some(failed), Some(object)) = (&failed, session.cache.get("", name)) {
            let mut numbers =
                self.with_entry(name, |e| vec![e.standby.as_ref().map_or(0, |s| s.number()), e.fallback]);
            numbers.dedup();
            for number in numbers.into_iter().filter(|n| *n > 0 && *n != failed.number()) {
                let found = session.ledger.find(name, object.uid(), number);
                ways.extend(found.map(|(spec, module)| (number, spec, module)));
            }
        }
        let carried = self.builtins.iter().any(|(n, _)| *n == name);
        if carried && failed.as_ref().is_none_or(|f| !f.builtin) {
            ways.push((0, PluginSpec::builtin(name), None));
        }
        let wait = if ways.is_empty() { AGAIN } else { TIMEOUT };
        self.with_entry(name, |entry| entry.falling = Some(Instant::now() + wait));
        if ways.is_empty() {
            return;
        }
        let (manager, name) = (self.clone(), name.to_owned());
        session.falling.spawn(async move {
            for (number, spec, module) in ways {
                let kept = manager.stager.kept(number, &spec, module).await;
                let (request, progress) = manager.request(&name, spec, kept, manager.next_serial());
                if let Ok(found) = manager.stager.stage(request, &progress).await {
                    return Fallen { name, failed, found: Some(found) };
                }
            }
            Fallen { name, failed, found: None }
        });
    }

    /// Takes what was found, unless something else decides by now.
    pub(super) fn fallen(&self, fallen: Result<Fallen, tokio::task::JoinError>) {
        let Fallen { name, failed, found } = match fallen {
            Ok(fallen) => fallen,
            Err(error) if error.is_cancelled() => return,
            Err(error) => {
                tracing::error!(%error, "the search for something to roll back to was aborted");
                return;
            }
        };
        let is_awaited = self.entries.lock().get(&name).is_some_and(|entry| {
            entry.falling.is_some()
                && match (&failed, &entry.active) {
                    (Some(failed), Some(active)) => Arc::ptr_eq(failed, active),
                    (failed, active) => failed.is_none() && active.is_none(),
                }
        });
        if !is_awaited {
            return;
        }
        match found.filter(|plugin| self.stager.names.check(&plugin.object, &plugin.facts.names).is_ok()) {
            Some(plugin) => self.fall_back(&name, failed.as_deref(), plugin),
            None => self.with_entry(&name, |entry| entry.falling = Some(Instant::now() + AGAIN)),
        }
    }

    /// Lets an earlier revision decide instead of `failed`.
    fn fall_back(&self, name: &str, failed: Option<&ActivePlugin>, to: ActivePlugin) {
        tracing::warn!(plugin = name, to = %to.digest(), "another revision of the plugin decides in its place");
        let to = Arc::new(to);
        let rolled_back = self.with_entry(name, |entry| {
            if let Some(failed) = failed.filter(|_| !entry.orphan) {
                let (reason, why) = match entry.fault() {
                    Some(fault) => ("TooSlow", format!("{} was too slow: {fault}", failed.digest())),
                    None => {
                        let report = failed.health.report();
                        let last = report.last.map(|(_, message)| message).unwrap_or_default();
                        let times = report.failures;
                        ("RolledBack", format!("{} failed {times} times, last: {last}", failed.digest()))
                    }
                };
                entry.standing = Standing::rolled_back(failed, &to, reason, &why);
                entry.rejected = Some(Rejected {
                    facts: failed.facts.clone(),
                    number: failed.number(),
                    stage: ROLLED_BACK,
                    message: entry.standing.message.clone(),
                });
            } else {
                entry.standing.message.push_str("; the built-in plugin decides in its place");
            }
            entry.active = Some(to);
            entry.standby = None;
            entry.fallback = 0;
            (entry.orphan, entry.falling) = (false, None);
            // It was compared with what failed. With what decides now, the comparison begins anew.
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

    /// All that a staging needs to know.
    pub(super) fn request(
        &self,
        name: &str,
        spec: PluginSpec,
        kept: Option<(u64, Fetched)>,
        serial: u64,
    ) -> (Request, Arc<Progress>) {
        let (number, kept) = kept.map_or((0, None), |(number, kept)| (number, Some(kept)));
        let request = Request {
            object: name.to_owned(),
            spec,
            kept,
            policy: self.policy.borrow().clone(),
            revision: serial,
            number,
            health: Arc::new(Health::new(self.changed.clone())),
        };
        (request, Arc::default())
    }

    /// The same revision as a new one, with a clean record.
    pub(super) fn renew(&self, plugin: &ActivePlugin) -> ActivePlugin {
        ActivePlugin {
            object: plugin.object.clone(),
            revision: self.next_serial(),
            compiled: plugin.compiled.clone(),
            options: plugin.options.clone(),
            failure_policy: plugin.failure_policy,
            health: Arc::new(Health::new(self.changed.clone())),
            builtin: plugin.builtin,
            facts: plugin.facts.clone(),
            grants: plugin.grants.clone(),
            number: AtomicU64::new(plugin.number()),
        }
    }
}
