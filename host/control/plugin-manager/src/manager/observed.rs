//! What masters tell each other in a Plugin's status: the leader's decisions, and each master's report.

use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use orlop_plugin_api::annotations::{ROLLBACK, SKIP_TRIAL};
use orlop_plugin_api::{
    ActiveHistory, ConditionReason, ConditionType, Finalizer, MasterReport, PinRecord, Plugin, PluginState,
};
use orlop_plugin_set::FailurePolicy;
use orlop_plugin_set::masters::Master;
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::policy::parse_failure_policy;
use orlop_plugin_set::scope::Scope;
use orlop_types::{Decode, DecodeError};
use serde::Deserialize;

/// The revision that every master must run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Agreed {
    pub(super) history: ActiveHistory,
    pub(super) digest: String,
    pub(super) scope: Option<Scope>,
}

impl Agreed {
    /// The number of the revision, or 0 if none is active.
    pub(super) fn number(&self) -> u64 {
        self.history.active()
    }
}

/// The parts of a Plugin that coordinate the masters. It is parsed once per change, without the module.
#[derive(Debug, Default)]
pub(super) struct Observed {
    pub(super) uid: Box<str>,
    pub(super) generation: i64,
    pub(super) is_disabled: bool,
    pub(super) failure_policy: Option<FailurePolicy>,
    /// Whether the spec requests an embedded module. Its digest and revision differ between releases.
    pub(super) wants_builtin: bool,
    /// The spec, if it does.
    pub(super) builtin_spec: Option<PluginSpec>,
    pub(super) pinned: Option<u64>,
    /// The value of the annotation [`ROLLBACK`].
    pub(super) rollback: Option<String>,
    pub(super) pin: Option<PinRecord>,
    /// Whether the status describes this generation.
    pub(super) is_current: bool,
    /// The status message, if this generation was rolled back.
    pub(super) rolled_back: Option<String>,
    /// The failures for which the leader has refused this generation.
    pub(super) failed_trial: Option<String>,
    /// The value of the annotation [`SKIP_TRIAL`].
    pub(super) skip_trial: Option<String>,
    pub(super) kind: Option<Kind>,
    pub(super) plugin: String,
    pub(super) agreed: Agreed,
    /// The target of an automatic rollback, or 0.
    pub(super) standby: u64,
    /// The number of the revision in shadow or canary, or 0.
    pub(super) candidate: u64,
    /// Whether the status says that all live masters run the active revision.
    pub(super) is_active: bool,
    pub(super) is_canary: bool,
    pub(super) is_refused: bool,
    pub(super) finalizers: Vec<Finalizer>,
    /// The most recent report is last.
    pub(super) reports: Vec<MasterReport>,
}

impl Observed {
    pub(super) fn parse(object: &Object) -> Result<Self, DecodeError> {
        let plugin = Plugin::decode(object)?;
        let is_current = plugin.is_status_current();
        let history = plugin.active_history();
        let finalizers = plugin.recorded_finalizers();
        let Plugin { spec, status, .. } = plugin;

        let wants_builtin = spec.pinned().is_none() && spec.source.builtin.is_some();
        let is_rolled_back = is_current && status.is(&PluginState::RolledBack);
        let trial = status.find(&ConditionType::InputsHandled);
        let failed_trial = trial.filter(|trial| is_current && trial.reason == ConditionReason::TrialFailed);

        // Both fail closed: without a scope every request matches, and without a report a master is not up to date.
        let scope = status.admission.as_ref().and_then(|scope| Scope::deserialize(scope).ok());
        let scope = scope.filter(|scope| scope.revision == history.active());

        // The kind determines the leader, which may be the one master that cannot read the module.
        let mut kinds =
            std::iter::once(&status.kind).chain(status.masters.iter().rev().map(|report| &report.kind));
        let kind = kinds.find_map(|name| Kind::ALL.into_iter().find(|kind| kind.as_str() == name));

        Ok(Self {
            uid: object.uid().into(),
            generation: object.meta().generation,
            is_disabled: !spec.is_enabled(),
            failure_policy: spec.failure_policy.as_deref().and_then(parse_failure_policy),
            wants_builtin,
            builtin_spec: wants_builtin.then(|| PluginSpec::of(object).ok()).flatten(),
            pinned: spec.pinned(),
            rollback: object.annotation(ROLLBACK),
            skip_trial: object.annotation(SKIP_TRIAL),
            is_current,
            is_active: status.is(&PluginState::Active),
            is_canary: status.is(&PluginState::Canary),
            is_refused: status.is(&PluginState::Refused),
            rolled_back: is_rolled_back.then(|| status.message.clone()),
            failed_trial: failed_trial.map(|condition| condition.message.clone()),
            kind,
            standby: status.standby_revision.map_or(0, |_| history.previous_number()),
            candidate: status.candidate_revision.unwrap_or(0),
            agreed: Agreed { history, digest: status.active_digest, scope },
            pin: status.pin,
            plugin: status.plugin,
            finalizers,
            reports: status.masters,
        })
    }

    /// For an object that cannot be parsed.
    pub(super) fn without_status(object: &Object) -> Self {
        Self { uid: object.uid().into(), generation: object.meta().generation, ..Self::default() }
    }

    /// Pairs the other masters with their reports.
    pub(super) fn peers(&self, others: &[Master]) -> Vec<Peer<'_>> {
        let mut others: Vec<&Master> = others.iter().collect();
        others.sort_by_key(|master| !master.is_live);

        let peers = others.into_iter().map(|master| Peer {
            name: master.name.clone(),
            is_live: master.is_live,
            report: self.reports.iter().find(|report| report.name == master.name),
        });
        peers.collect()
    }
}

/// Another master, and its report about one plugin.
pub(super) struct Peer<'a> {
    pub(super) name: String,
    pub(super) is_live: bool,
    pub(super) report: Option<&'a MasterReport>,
}

impl<'a> Peer<'a> {
    /// Returns its report if it runs this revision.
    pub(super) fn running(&self, number: u64) -> Option<&'a MasterReport> {
        self.report.filter(|report| report.active_revision == Some(number))
    }
}
