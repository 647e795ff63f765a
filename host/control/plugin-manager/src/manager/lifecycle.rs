//! The life of one plugin on one master: a state machine that turns events into actions.
//!
//! It performs no I/O, and takes no lock. What it knows of its surroundings is in the event and in the [`Context`]. The only
//! state that changes without an event is the health of a revision, to which the adapters report their calls.
//!
//! Invariants:
//! - Only the leader changes the agreed revision, and only by a decision: failing to load it is none.
//! - A revision that is refused or abandoned leaves the active one in place.
//! - The result of a staging that was superseded is discarded.

mod activation;
mod agreement;
mod catch_up;
mod crds;
pub(super) mod enforcement;
mod latency;
mod proven;
mod request;
mod restart;
mod rollback;
mod rollout;
mod status;
mod summary;

pub(crate) use summary::Deviation;

use super::leadership::Role;
use super::observed::{Observed, Peer};
use super::report::{PluginStatus, State};
use super::stage::{Progress, Refusal, RevisionFactory, Source};
use orlop_plugin::Kind;
use orlop_plugin_set::comparison::Candidate;
use orlop_plugin_set::crds::{Changes, CrdError};
use orlop_plugin_set::masters::Master;
use orlop_plugin_set::names::NameRegistry;
use orlop_plugin_set::object::{PluginSpec, SpecError, StageError};
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::scope::Scope;
use orlop_plugin_set::{ActivePlugin, Facts, PluginSet};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

/// What a master knows at one moment, apart from its plugins.
pub(super) struct Context<'c> {
    pub(super) now: Instant,
    pub(super) identity: &'c str,
    pub(super) role: Role,
    pub(super) other_masters: Vec<Master>,
    pub(super) policy: Arc<PluginPolicy>,
    pub(super) set: Arc<PluginSet>,
    pub(super) names: &'c NameRegistry,
    /// `None` until the manager has read them.
    pub(super) records: Option<&'c dyn Records>,
    pub(super) factory: &'c RevisionFactory,
}

/// The `PluginRevision`s, by the name and the UID of their Plugin.
pub(super) trait Records: Sync {
    fn spec(&self, plugin: &str, uid: &str, number: u64) -> Option<PluginSpec>;

    /// Whether `spec` matches revision `number`, so that its source need not be fetched again.
    fn is_same(&self, plugin: &str, uid: &str, number: u64, spec: &PluginSpec) -> bool;
}

impl Context<'_> {
    pub(super) fn peers<'o>(&self, observed: &'o Observed) -> Vec<Peer<'o>> {
        observed.peers(self.identity, &self.other_masters)
    }
}

/// One version of a Plugin object.
pub(super) struct Version {
    pub(super) spec: Result<PluginSpec, SpecError>,
    /// `spec.namespaces`, which applies even if the rest of the spec is invalid.
    pub(super) namespaces: Result<Option<BTreeSet<String>>, SpecError>,
    pub(super) observed: Arc<Observed>,
}

pub(super) enum Event {
    /// The master starts, and has not read the object of this built-in plugin yet.
    Started,
    /// The object may have changed, or a retry is due.
    Observed(Box<Version>),
    /// The built-in plugin has no object.
    Missing,
    /// The previous actions have restored what was active before a restart.
    Restored(Box<restart::Resumption>),
    /// The result of [`Action::Stage`], or `None` if no source was available.
    Staged {
        serial: u64,
        result: Option<Result<ActivePlugin, Refusal>>,
    },
    /// The result of [`Action::Fetch`].
    Fetched {
        serial: u64,
        is_requested: bool,
        scope: Option<Scope>,
    },
    /// The result of [`Action::Authorize`].
    Authorized {
        plugin: Arc<ActivePlugin>,
        purpose: Reuse,
        is_allowed: bool,
    },
    /// The result of [`Action::InstallCrds`].
    CrdsInstalled {
        promotion: Option<rollout::Promotion>,
        result: Result<(), CrdError>,
    },
    /// The operator no longer allows this revision.
    Forbidden {
        plugin: Arc<ActivePlugin>,
        error: StageError,
    },
    /// The periodic audit has ended.
    Audited,
    PolicyChanged {
        previous: Arc<PluginPolicy>,
    },
    /// The health of a revision, or the reports of other masters, may have changed.
    Tick(Arc<Observed>),
    /// A revision that was refused or abandoned has a number.
    RejectionRecorded {
        facts: Arc<Facts>,
        number: u64,
    },
    /// All revisions have their numbers.
    Recorded(Arc<Observed>),
}

/// Why a revision that is still loaded would decide again.
pub(super) enum Reuse {
    Pin { generation: i64, fingerprint: String },
    Rollback { failed: Arc<ActivePlugin> },
}

/// The runner performs actions in order. Only a staging can continue in the background.
pub(super) enum Action {
    /// Publish a new set.
    Publish,
    /// Send another round of events.
    Wake,
    Stage(Job),
    /// Read a `PluginRevision` that may not be cached yet.
    Fetch {
        serial: u64,
        number: u64,
        needs_scope: bool,
    },
    /// Check that the operator still allows a revision.
    Authorize {
        plugin: Arc<ActivePlugin>,
        purpose: Reuse,
    },
    InstallCrds {
        plugin: Arc<ActivePlugin>,
        changes: Changes,
        promotion: Option<rollout::Promotion>,
    },
    /// Send this event after the results of the earlier actions.
    Then(Box<Event>),
    /// Forget the records and metrics of an object that was replaced.
    Forget,
    CountRefusal(&'static str),
    CountRollback(&'static str),
}

/// A staging. The first source that passes is its result.
pub(super) struct Job {
    pub(super) serial: u64,
    pub(super) sources: Vec<Source>,
    pub(super) progress: Arc<Progress>,
    /// Whether the next action must wait for the result.
    pub(super) is_awaited: bool,
}

/// Each part belongs to the module that defines it.
#[derive(Default)]
pub(super) struct Lifecycle {
    object: ObjectState,
    request: request::Request,
    revisions: Revisions,
    agreement: agreement::Agreement,
    catch_up: catch_up::CatchUp,
    rollback: rollback::Rollback,
    latency: Option<latency::LatencyWatch>,
    crd_check: Option<crds::CrdCheck>,
    /// The result of the latest transition, without the health of its revisions.
    status: PluginStatus,
    actions: Vec<Action>,
}

#[derive(Default)]
struct ObjectState {
    name: String,
    /// Whether a built-in plugin has this name, which then always has an active revision.
    has_builtin: bool,
    /// Another object with the same name is another plugin.
    uid: Box<str>,
    is_reconciled: bool,
    /// The generation that the status describes, or 0 without an object.
    generation: i64,
    /// The name in profiles and policies, or empty while it is unknown.
    called: String,
    /// The latest valid `spec.namespaces`.
    namespaces: Option<BTreeSet<String>>,
    rollout: orlop_plugin_set::rollout::Rollout,
    history_limit: usize,
}

#[derive(Default)]
struct Revisions {
    active: Option<Arc<ActivePlugin>>,
    /// Whether the active revision belongs to a deleted object, and runs only until it can be replaced.
    is_orphan: bool,
    /// The previous revision, unless it was abandoned. It can take over immediately.
    standby: Option<Arc<ActivePlugin>>,
    /// A staged revision that the leader has not activated.
    held: Option<Arc<ActivePlugin>>,
    /// The revision in shadow or canary.
    candidate: Option<rollout::Rolling>,
    /// The latest revision that was refused or abandoned.
    rejected: Option<Rejected>,
}

struct Rejected {
    facts: Arc<Facts>,
    number: u64,
    /// The stage to record in the `PluginRevision`.
    stage: &'static str,
    message: String,
}

impl Rejected {
    fn new(plugin: &ActivePlugin, stage: &'static str, message: String) -> Self {
        Self { facts: plugin.facts.clone(), number: plugin.number(), stage, message }
    }
}

impl Lifecycle {
    pub(super) fn new(name: &str, has_builtin: bool) -> Self {
        Self {
            object: ObjectState { name: name.to_owned(), has_builtin, ..ObjectState::default() },
            ..Self::default()
        }
    }

    pub(super) fn handle(&mut self, event: Event, cx: &Context<'_>) -> Vec<Action> {
        match event {
            Event::Started => self.load_builtin(cx),
            Event::Observed(version) => self.reconcile(*version, cx),
            Event::Missing => self.restore_builtin(cx),
            Event::Restored(resumption) => self.finish_resuming(*resumption, cx),
            Event::Staged { serial, result } => self.finish_staging(serial, result, cx),
            Event::Fetched { serial, is_requested, scope } => self.stage_agreed(serial, is_requested, scope),
            Event::Authorized { plugin, purpose, is_allowed } => self.reuse(&plugin, purpose, is_allowed, cx),
            Event::CrdsInstalled { promotion: Some(promotion), result } => {
                self.promote(promotion, result, cx)
            }
            Event::CrdsInstalled { promotion: None, result } => self.note_crds(result, cx),
            Event::Forbidden { plugin, error } => self.ban(&plugin, &error, cx),
            Event::Audited => self.check_latency(),
            Event::PolicyChanged { previous } => self.follow_policy(&previous, cx),
            Event::Tick(observed) => {
                if !self.contain(cx) {
                    self.advance(&observed, cx);
                }
            }
            Event::RejectionRecorded { facts, number } => {
                if let Some(rejected) =
                    self.revisions.rejected.as_mut().filter(|it| Arc::ptr_eq(&it.facts, &facts))
                {
                    rejected.number = number;
                }
            }
            Event::Recorded(observed) => {
                self.agree(observed, cx);
                self.start_catching_up(cx);
                self.check_crds(cx);
            }
        }

        self.confine(cx);
        std::mem::take(&mut self.actions)
    }

    fn finish_staging(
        &mut self,
        serial: u64,
        result: Option<Result<ActivePlugin, Refusal>>,
        cx: &Context<'_>,
    ) {
        // Another plugin may have taken its name meanwhile.
        let result = result.map(|result| {
            let plugin = result?;
            match cx.names.check(&self.object.name, &plugin.facts.names) {
                Ok(()) => Ok(plugin),
                Err(error) => Err(Refusal::of(&plugin, error, super::stage::Stage::Verify)),
            }
        });

        if self.request.is_staging(serial) {
            self.settle(result, cx);
        } else if self.catch_up.is_loading(serial) {
            self.finish_catching_up(result, cx);
        } else if self.rollback.is_searching(serial) {
            self.finish_search(result.and_then(Result::ok), cx);
        }
    }

    fn reuse(&mut self, plugin: &Arc<ActivePlugin>, purpose: Reuse, is_allowed: bool, cx: &Context<'_>) {
        let is_usable = is_allowed && plugin.has_settings(&cx.policy);
        match purpose {
            Reuse::Pin { generation, fingerprint } if is_usable => {
                self.pin_loaded(plugin, generation, fingerprint, cx)
            }
            Reuse::Pin { generation, fingerprint } => {
                self.pin_recorded(plugin.number(), generation, fingerprint, cx)
            }
            Reuse::Rollback { failed } if is_usable => {
                self.fall_back(Some(&failed), cx.factory.renew(plugin), cx)
            }
            Reuse::Rollback { failed } => self.search_fallback(Some(failed), cx),
        }
    }

    pub(super) fn uid(&self) -> &str {
        &self.object.uid
    }

    pub(super) fn observed(&self) -> &Observed {
        &self.agreement.observed
    }

    pub(super) const fn namespaces(&self) -> Option<&BTreeSet<String>> {
        self.object.namespaces.as_ref()
    }

    pub(super) const fn active(&self) -> Option<&Arc<ActivePlugin>> {
        self.revisions.active.as_ref()
    }

    pub(super) fn candidate(&self) -> Option<&Arc<Candidate>> {
        self.revisions.candidate.as_ref().map(|rolling| &rolling.candidate)
    }

    /// Returns the active revision and the candidate.
    pub(super) fn running(&self) -> impl Iterator<Item = &Arc<ActivePlugin>> {
        self.active().into_iter().chain(self.candidate().map(|candidate| &candidate.plugin))
    }

    /// Returns the revisions that decide, or can do so at once.
    pub(super) fn loaded(&self) -> impl Iterator<Item = &Arc<ActivePlugin>> {
        self.revisions.standby.iter().chain(self.running())
    }

    fn newest(&self) -> Option<&Arc<ActivePlugin>> {
        self.candidate().map(|candidate| &candidate.plugin).or(self.revisions.held.as_ref()).or(self.active())
    }

    /// Returns `None` while the kind is unknown.
    pub(super) fn kind(&self) -> Option<Kind> {
        self.newest().map(|plugin| plugin.manifest().kind).or(self.agreement.observed.kind)
    }

    /// Whether masters other than the leader call the plugin. If not, a former leader's breaker never closes again.
    pub(super) fn is_called_on_followers(&self) -> bool {
        matches!(self.kind(), Some(Kind::Admission | Kind::Cloud))
    }

    /// Returns the plugin's names in profiles and policies.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.running().map(|plugin| plugin.name()).chain([self.object.called.as_str()])
    }

    /// Returns the name that profiles must omit, because the plugin is disabled, banned or failed its first rollout.
    pub(super) fn name_if_off(&self) -> Option<&str> {
        let is_off =
            self.request.is_banned || matches!(self.status.state, State::Disabled | State::RolledBack);
        (is_off && self.running().next().is_none()).then_some(&self.object.called)
    }

    /// Whether work is in progress that sends no notification.
    pub(super) fn is_moving(&self) -> bool {
        self.revisions.candidate.is_some() || self.is_staging()
    }

    /// Whether anything must be checked again soon.
    pub(super) fn is_waiting(&self, now: Instant) -> bool {
        self.request.has_retry()
            || self.rollback.is_pausing(now)
            || self.is_draining()
            || self.revisions.held.is_some()
            || self.is_behind()
    }

    /// Whether an audit could find anything.
    pub(super) fn needs_audit(&self) -> bool {
        self.loaded().any(|plugin| !plugin.builtin)
            || self.candidate().is_some()
            || self.object.rollout.has_deadline()
    }

    /// Whether the standby revision is still finishing calls, which is the case while adapters hold its health.
    fn is_draining(&self) -> bool {
        let is_held = |plugin: &Arc<ActivePlugin>| {
            Arc::strong_count(&plugin.health) > 1 || Arc::strong_count(plugin) > 1
        };
        self.revisions.standby.as_ref().is_some_and(is_held)
    }
}

#[cfg(test)]
mod tests;
