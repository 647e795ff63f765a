//! The life of one plugin on one master: a state machine that turns events into actions.
//!
//! It performs no I/O, and takes no lock. What it knows of its surroundings is in the event and in the [`Context`]. The only
//! state that changes without an event is the health of a revision, to which the adapters report their calls.
//!
//! Each concern is a type that owns its state. [`Lifecycle`] only routes between them, in `transitions`:
//!
//! ```text
//! object ──► Request ──► Rollout ──► Agreement ──► Revisions ◄── CatchUp, Rollback
//!            staging     shadow,     leader and    active,       another revision
//!                        canary      followers     standby       than the spec's
//! ```
//!
//! Invariants:
//! - Only the leader changes the agreed revision, and only by a decision: failing to load it is none.
//! - A new revision passes the leader's trial before it decides, as the active revision or as a canary.
//! - A revision that is refused or abandoned leaves the active one in place.
//! - The result of a staging that was superseded is discarded.

mod agreement;
mod catch_up;
pub(super) mod crds;
pub(super) mod enforcement;
pub(super) mod finalizers;
mod identity;
mod latency;
mod pin;
mod proven;
mod request;
mod restart;
mod revisions;
mod rollback;
mod rollout;
pub(super) mod status;
pub(super) mod summary;
mod transitions;
mod trial;
pub(super) mod verdict;

pub(crate) use summary::Deviation;
pub(super) use trial::TrialJob;

use super::leadership::Role;
use super::observed::{Observed, Peer};
use super::stage::{Progress, Refusal, RevisionFactory, Source};
use super::trials::TrialRunners;
use orlop_plugin::Kind;
use orlop_plugin_api::{ConditionReason, PluginState};
use orlop_plugin_set::comparison::Candidate;
use orlop_plugin_set::crds::{Changes, CrdError};
use orlop_plugin_set::masters::Master;
use orlop_plugin_set::names::NameRegistry;
use orlop_plugin_set::object::{PluginSpec, SpecError, StageError};
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::scope::Scope;
use orlop_plugin_set::trial::{TrialError, Verdict as TrialVerdict};
use orlop_plugin_set::{ActivePlugin, Facts, PluginSet};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;
use verdict::Verdict;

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
    pub(super) trial_runners: &'c TrialRunners,
}

/// The `PluginRevision`s, by the name and the UID of their Plugin.
pub(super) trait Records: Sync {
    fn spec(&self, plugin: &str, uid: &str, number: u64) -> Option<PluginSpec>;

    /// Whether `spec` matches revision `number`, so that its source need not be fetched again.
    fn is_same(&self, plugin: &str, uid: &str, number: u64, spec: &PluginSpec) -> bool;
}

impl Context<'_> {
    pub(super) fn peers<'o>(&self, observed: &'o Observed) -> Vec<Peer<'o>> {
        observed.peers(&self.other_masters)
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
    Restored(Box<restart::Restart>),
    /// The result of [`Action::Stage`], or `None` if no source was available.
    Staged {
        serial: u64,
        result: Option<Result<ActivePlugin, Refusal>>,
    },
    /// The result of [`Action::Try`].
    Tried {
        serial: u64,
        result: Result<TrialVerdict, TrialError>,
    },
    /// The result of [`Action::Fetch`].
    Fetched {
        serial: u64,
        is_requested: bool,
    },
    /// The result of [`Action::ReadScope`].
    ScopeRead(Scope),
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
    /// `plugin` is the revision `previous`, with the resources that its kinds have now.
    Resolved {
        previous: Arc<ActivePlugin>,
        plugin: Arc<ActivePlugin>,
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
    Pin(request::Wanted),
    Rollback { failed: Arc<ActivePlugin> },
}

/// The runner performs actions in order. Only a staging or a trial can continue in the background.
pub(super) enum Action {
    /// Publish a new set.
    Publish,
    /// Send another round of events.
    Wake,
    Stage(Job),
    Try(TrialJob),
    /// Read a `PluginRevision` that may not be cached yet.
    Fetch {
        serial: u64,
        number: u64,
    },
    /// Derive the scope of an admission plugin from the `PluginRevision` with this number.
    ReadScope(u64),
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
    /// Remove the annotation `rollback` from this generation of the object, and with `unpins` also the field that it has set.
    EndRollback {
        generation: i64,
        rollback: String,
        unpins: bool,
    },
    /// Send this event after the results of the earlier actions.
    Then(Box<Event>),
    /// Forget the records and metrics of an object that was replaced.
    Forget,
    CountRefusal(ConditionReason),
    CountRollback(ConditionReason),
}

/// A staging. The first source that passes is its result.
pub(super) struct Job {
    pub(super) serial: u64,
    pub(super) sources: Vec<Source>,
    pub(super) progress: Arc<Progress>,
    /// Whether the next action must wait for the result.
    pub(super) is_awaited: bool,
}

#[derive(Default)]
pub(super) struct Lifecycle {
    object: identity::Identity,
    /// Whether a version of the object has been seen.
    is_reconciled: bool,
    /// The latest valid `spec.namespaces`.
    namespaces: Option<BTreeSet<String>>,
    history_limit: usize,

    request: request::Request,
    pin: pin::Pin,
    rollout: rollout::Rollout,
    trial: trial::Trial,
    agreement: agreement::Agreement,
    revisions: revisions::Revisions,
    catch_up: catch_up::CatchUp,
    rollback: rollback::Rollback,
    latency: latency::Latency,
    crd_check: Option<crds::CrdCheck>,
    finalizers: finalizers::Finalizers,

    /// The result of the latest transition, without the health of its revisions.
    verdict: Verdict,
    actions: Vec<Action>,
}

impl Lifecycle {
    pub(super) fn new(name: &str, has_builtin: bool) -> Self {
        let object = identity::Identity { name: name.to_owned(), has_builtin, ..Default::default() };
        Self { object, ..Self::default() }
    }

    pub(super) fn uid(&self) -> &str {
        &self.object.uid
    }

    pub(super) fn observed(&self) -> &Observed {
        self.agreement.observed()
    }

    pub(super) const fn namespaces(&self) -> Option<&BTreeSet<String>> {
        self.namespaces.as_ref()
    }

    pub(super) fn builtin_spec(&self) -> PluginSpec {
        self.object.builtin_spec(self.active().map(Arc::as_ref))
    }

    pub(super) const fn active(&self) -> Option<&Arc<ActivePlugin>> {
        self.revisions.active()
    }

    /// Returns the built-in plugin that was loaded at startup, while the custom revision that replaces it is not loaded.
    /// It is no revision of the object.
    pub(super) fn stand_in(&self) -> Option<&Arc<ActivePlugin>> {
        let is_replaced = self.catch_up.is_custom(self.agreement.agreed().number());
        self.active().filter(|active| active.builtin && is_replaced && self.is_behind())
    }

    /// Returns the active revision, unless that is a [stand-in](Self::stand_in).
    fn own_active(&self) -> Option<&Arc<ActivePlugin>> {
        self.active().filter(|_| self.stand_in().is_none())
    }

    pub(super) fn candidate(&self) -> Option<&Arc<Candidate>> {
        self.rollout.candidate()
    }

    /// Returns the active revision and the candidate.
    pub(super) fn running(&self) -> impl Iterator<Item = &Arc<ActivePlugin>> {
        self.active().into_iter().chain(self.candidate().map(|candidate| &candidate.plugin))
    }

    /// Returns the revisions that decide, or can do so at once.
    pub(super) fn loaded(&self) -> impl Iterator<Item = &Arc<ActivePlugin>> {
        self.revisions.standby().into_iter().chain(self.running())
    }

    fn newest(&self) -> Option<&Arc<ActivePlugin>> {
        self.candidate().map(|candidate| &candidate.plugin).or(self.agreement.held()).or(self.active())
    }

    /// Returns `None` while the kind is unknown.
    pub(super) fn kind(&self) -> Option<Kind> {
        self.newest().map(|plugin| plugin.manifest().kind).or(self.observed().kind)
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
        let is_off = self.request.is_banned()
            || matches!(self.verdict.state(), PluginState::Disabled | PluginState::RolledBack);
        (is_off && self.running().next().is_none()).then_some(&self.object.called)
    }

    /// Whether work is in progress that sends no notification.
    pub(super) fn is_moving(&self) -> bool {
        self.candidate().is_some() || self.is_staging()
    }

    /// Whether anything must be checked again soon.
    pub(super) fn is_waiting(&self, now: Instant) -> bool {
        self.request.has_retry()
            || self.rollback.is_pausing(now)
            || self.revisions.is_draining()
            || self.agreement.held().is_some()
            || self.leads() && self.pin.cleanup(self.observed()).is_some()
            || self.is_behind()
    }

    /// Whether an audit could find anything.
    pub(super) fn needs_audit(&self) -> bool {
        self.loaded().any(|plugin| !plugin.builtin)
            || self.candidate().is_some()
            || self.rollout.settings().has_deadline()
    }

    /// Whether the result of a staging is the spec's module, and not the one that is active in the cluster.
    pub(super) fn is_new_module(&self, serial: u64, plugin: &ActivePlugin) -> bool {
        let is_requested = |staging: &request::Staging| {
            staging.serial == serial && staging.mode == request::StagingMode::Rollout
        };
        self.request.staging().is_some_and(is_requested)
            && self.agreement.agreed().digest != plugin.digest().to_string()
    }

    pub(super) const fn is_staging(&self) -> bool {
        self.request.staging().is_some()
    }

    /// Whether the object must be reconciled although it has not changed.
    pub(super) fn is_due(&self, cx: &Context<'_>) -> bool {
        self.request.is_due(&self.object, cx)
    }

    pub(super) const fn waits_for_a_name(&self) -> bool {
        self.request.waits_for_a_name()
    }

    /// Whether this master has finished staging the current spec, with any result.
    fn is_settled(&self) -> bool {
        self.is_reconciled && !self.is_staging() && self.request.generation() == self.observed().generation
    }

    pub(super) const fn leads(&self) -> bool {
        self.agreement.leads()
    }

    pub(super) fn is_agreed(&self, plugin: &ActivePlugin) -> bool {
        self.agreement.is_agreed(plugin)
    }

    /// Whether the cluster has an active revision that this master does not run.
    pub(super) fn is_behind(&self) -> bool {
        self.agreement.is_ahead_of(self.active(), &self.verdict.state())
    }

    /// Whether the active revision must be loaded again for the settings of `policy`, because the spec, which gets those,
    /// requests another revision that was refused, rolled back or is in its rollout.
    pub(super) fn needs_settings(&self, policy: &PluginPolicy) -> bool {
        self.active().is_some_and(|active| {
            self.is_agreed(active)
                && !self.request.is_for(active)
                && self.catch_up.error(active.number()).is_none()
                && !active.has_settings(policy)
        })
    }

    /// Why this master does not run the agreed revision. `None` if it does, or has not tried yet.
    fn load_error(&self) -> Option<&catch_up::LoadError> {
        self.catch_up.error(self.agreement.agreed().number()).filter(|_| self.is_behind())
    }

    pub(super) fn has_failed_to_load(&self) -> bool {
        self.load_error().is_some()
    }

    /// Whether the operator has withdrawn the agreed revision.
    fn is_withdrawn(&self) -> bool {
        self.load_error().is_some_and(|error| error.withdraws(self.kind()))
    }

    /// Why the active revision is too slow.
    pub(super) fn violation(&self) -> Option<&str> {
        self.latency.violation(self.active()?)
    }
}

#[cfg(test)]
mod tests;
