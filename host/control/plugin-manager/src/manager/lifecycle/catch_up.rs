//! Loads the cluster's active revision from its `PluginRevision` on a master that does not run it.
//!
//! That is how followers roll back, and how a master recovers whose source is missing or has other content.
//! It also gives the active revision the settings of a new policy while the spec requests another revision.

use super::{Action, Context, Job};
use crate::manager::stage::Source;
use orlop_plugin::Kind;
use orlop_plugin_api::ConditionReason;
use orlop_plugin_set::object::StageError;
use orlop_plugin_set::scope::Scope;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The delay after a failed attempt.
const RETRY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct CatchUp {
    attempt: Option<Attempt>,
    last_error: Option<LoadError>,
    /// What the record of a revision that this master tried to load shows of its scope.
    recorded_scope: Option<Scope>,
    /// The revision that was active at startup.
    restored: Option<Restored>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Restored {
    number: u64,
    is_builtin: bool,
}

struct Attempt {
    serial: u64,
    basis: Basis,
    /// Whether the spec requests this revision.
    is_requested: bool,
}

/// The agreed revision and the fingerprint of the spec. The result of an attempt is discarded if either has changed.
#[derive(PartialEq, Eq)]
pub(super) struct Basis {
    pub(super) number: u64,
    pub(super) fingerprint: Option<String>,
}

/// Why this master cannot run a revision.
pub(super) struct LoadError {
    pub(super) number: u64,
    pub(super) message: String,
    pub(super) lacks_roles: bool,
    /// Whether the operator forbids it.
    is_ban: bool,
    /// Whether that is because it lacks a permission.
    lacks_permission: bool,
    /// Whether the operator has turned off all custom plugins.
    is_switched_off: bool,
    /// `None` if only a restart can help.
    retry_at: Option<Instant>,
}

impl LoadError {
    /// Whether the operator has withdrawn the revision. A missing role or signature does not withdraw an admission plugin,
    /// because that would relax a policy: its `failurePolicy` applies. Nor does a missing role withdraw a scheduling rule.
    pub(super) const fn withdraws(&self, kind: Option<Kind>) -> bool {
        match kind {
            Some(Kind::Admission) => self.is_switched_off,
            Some(Kind::Scheduler) => self.is_ban && !self.lacks_permission,
            _ => self.is_ban,
        }
    }
}

impl CatchUp {
    pub(super) fn is_loading(&self, serial: u64) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.serial == serial)
    }

    /// Why the latest attempt to load revision `number` has failed.
    pub(super) fn error(&self, number: u64) -> Option<&LoadError> {
        self.last_error.as_ref().filter(|error| error.number == number)
    }

    pub(super) const fn recorded_scope(&self) -> Option<&Scope> {
        self.recorded_scope.as_ref()
    }

    /// Whether revision `number` is an embedded module that was active at startup.
    pub(super) fn is_builtin(&self, number: u64) -> bool {
        self.restored == Some(Restored { number, is_builtin: true })
    }

    /// Whether revision `number` is a custom module that was active at startup.
    pub(super) fn is_custom(&self, number: u64) -> bool {
        self.restored == Some(Restored { number, is_builtin: false })
    }

    pub(super) const fn set_restored(&mut self, number: u64, is_builtin: bool) {
        self.restored = Some(Restored { number, is_builtin });
    }

    pub(super) fn set_recorded_scope(&mut self, scope: Scope) {
        self.recorded_scope = Some(scope);
    }

    /// Starts an attempt, unless one is in progress or has failed recently.
    pub(super) fn start(&mut self, basis: Basis, cx: &Context<'_>) -> Option<Action> {
        let number = basis.number;
        let is_due = self.attempt.as_ref().is_none_or(|attempt| attempt.basis != basis)
            && self.error(number).is_none_or(|error| error.retry_at.is_some_and(|at| at <= cx.now));
        if !is_due {
            return None;
        }

        let serial = cx.factory.next_serial();
        self.attempt = Some(Attempt { serial, basis, is_requested: false });
        Some(Action::Fetch { serial, number })
    }

    /// Stages the revision once its record is read.
    pub(super) fn stage(&mut self, serial: u64, is_requested: bool) -> Option<Action> {
        let attempt = self.attempt.as_mut().filter(|attempt| attempt.serial == serial)?;
        attempt.is_requested = is_requested;

        let sources = vec![Source::Record(attempt.basis.number)];
        Some(Action::Stage(Job { serial, sources, progress: Arc::default(), is_awaited: false }))
    }

    /// Ends the attempt. Returns whether the spec requests its revision, or `None` if the cluster has moved on.
    pub(super) fn finish(&mut self, basis: &Basis) -> Option<bool> {
        self.attempt.take().filter(|attempt| attempt.basis == *basis).map(|attempt| attempt.is_requested)
    }

    pub(super) fn cancel(&mut self) {
        self.attempt = None;
    }

    pub(super) fn fail(&mut self, number: u64, error: &StageError, now: Instant) {
        self.last_error = Some(LoadError {
            number,
            message: error.to_string(),
            lacks_roles: error.lacks_roles(),
            is_ban: error.is_ban(),
            lacks_permission: error.lacks_permission(),
            is_switched_off: matches!(error, StageError::UserPluginsDisabled),
            retry_at: (error.reason() != ConditionReason::NotEnabled && !error.is_retired())
                .then(|| now + RETRY),
        });
    }

    pub(super) fn forget_error(&mut self) {
        self.last_error = None;
    }
}
