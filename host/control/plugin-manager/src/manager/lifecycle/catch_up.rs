//! Loads the cluster's active revision from its `PluginRevision` on a master that does not run it.
//!
//! That is how followers roll back, and how a master recovers whose source is missing or has other content.

use super::{Action, Context, Job, Lifecycle};
use crate::manager::report::PluginStatus;
use crate::manager::stage::{Refusal, Source};
use orlop_plugin::Kind;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::{NOT_ENABLED, StageError};
use orlop_plugin_set::scope::Scope;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The delay after a failed attempt.
const RETRY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct CatchUp {
    attempt: Option<Attempt>,
    pub(super) last_error: Option<LoadError>,
    /// What the record of a revision that this master tried to load shows of its scope.
    pub(super) recorded_scope: Option<Scope>,
    /// The revision that was active at startup if it is an embedded module, or 0.
    pub(super) builtin_revision: u64,
}

struct Attempt {
    serial: u64,
    /// The agreed revision and the fingerprint of the spec. The result is discarded if either has changed.
    basis: (u64, Option<String>),
    /// Whether the spec requests this revision.
    is_requested: bool,
}

/// Why this master cannot run a revision.
pub(super) struct LoadError {
    pub(super) number: u64,
    pub(super) message: String,
    /// Whether the operator forbids it.
    is_ban: bool,
    /// Whether the operator has turned off all custom plugins.
    is_switched_off: bool,
    /// `None` if only a restart can help.
    retry_at: Option<Instant>,
}

impl LoadError {
    pub(super) fn new(number: u64, error: &StageError, now: Instant) -> Self {
        Self {
            number,
            message: error.to_string(),
            is_ban: error.is_ban(),
            is_switched_off: matches!(error, StageError::UserPluginsDisabled),
            retry_at: (error.reason() != NOT_ENABLED).then(|| now + RETRY),
        }
    }
}

impl CatchUp {
    pub(super) fn is_loading(&self, serial: u64) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.serial == serial)
    }

    pub(super) fn cancel(&mut self) {
        self.attempt = None;
    }

    /// Whether revision `number` is of a built-in plugin, whose module refuses the recorded settings.
    pub(super) fn has_failed_as_builtin(&self, number: u64) -> bool {
        self.builtin_revision == number
            && self.last_error.as_ref().is_some_and(|error| error.number == number)
    }
}

impl Lifecycle {
    /// Why this master does not run the agreed revision. `None` if it does, or has not tried yet.
    pub(super) fn load_error(&self) -> Option<&LoadError> {
        let error = self.catch_up.last_error.as_ref();
        error.filter(|error| error.number == self.agreement.agreed.number() && self.is_behind())
    }

    /// Whether the operator has withdrawn the agreed revision. A missing role or signature does not withdraw an admission
    /// plugin, because that would relax a policy: its `failurePolicy` applies.
    pub(super) fn is_withdrawn(&self) -> bool {
        let is_admission = self.kind() == Some(Kind::Admission);
        self.load_error().is_some_and(|error| if is_admission { error.is_switched_off } else { error.is_ban })
    }

    fn basis(&self) -> (u64, Option<String>) {
        (self.agreement.agreed.number(), self.request.staged.clone())
    }

    pub(super) fn start_catching_up(&mut self, cx: &Context<'_>) {
        let is_promoted = self.candidate().is_some_and(|candidate| self.is_agreed(&candidate.plugin));
        let is_due = self.is_behind()
            && self.is_settled()
            && (self.leads() || self.agreement.observed.is_current && !is_promoted)
            && self.catch_up.attempt.as_ref().is_none_or(|attempt| attempt.basis != self.basis())
            && self.load_error().is_none_or(|error| error.retry_at.is_some_and(|at| at <= cx.now));
        if !is_due {
            return;
        }

        let serial = cx.factory.next_serial();
        let agreed = &self.agreement.agreed;
        let needs_scope = agreed.scope.is_none() && self.kind() == Some(Kind::Admission);
        self.actions.push(Action::Fetch { serial, number: agreed.number(), needs_scope });
        self.catch_up.attempt = Some(Attempt { serial, basis: self.basis(), is_requested: false });
    }

    pub(super) fn stage_agreed(&mut self, serial: u64, is_requested: bool, scope: Option<Scope>) {
        let Some(attempt) = self.catch_up.attempt.as_mut().filter(|attempt| attempt.serial == serial) else {
            return;
        };
        attempt.is_requested = is_requested;
        let (number, _) = attempt.basis;
        if scope.is_some() {
            self.catch_up.recorded_scope = scope;
        }

        let sources = vec![Source::Record(number)];
        self.actions.push(Action::Stage(Job {
            serial,
            sources,
            progress: Arc::default(),
            is_awaited: false,
        }));
    }

    /// Activates the revision, unless the cluster has moved on.
    pub(super) fn finish_catching_up(
        &mut self,
        result: Option<Result<ActivePlugin, Refusal>>,
        cx: &Context<'_>,
    ) {
        let Some(Attempt { basis, is_requested, .. }) = self.catch_up.attempt.take() else { return };
        let Some(result) = result.filter(|_| basis == self.basis() && self.is_behind()) else { return };
        let (number, _) = basis;

        let plugin = match result {
            Ok(plugin) => plugin,
            Err(Refusal { error, .. }) => {
                if self.load_error().is_none() {
                    tracing::warn!(plugin = self.object.name, revision = number, %error, "cannot load the active revision");
                }
                self.catch_up.last_error = Some(LoadError::new(number, &error, cx.now));
                return;
            }
        };
        tracing::info!(plugin = self.object.name, revision = number, "loaded the cluster's active revision");

        if self.agreement.observed.rolled_back.is_none() {
            self.revisions.held = None;
            self.revisions.candidate = None;
            if is_requested {
                self.status = PluginStatus::active(&plugin);
                self.request.staging = None;
                self.request.retry = None;
            } else {
                // The spec was staged, or is being compared, beside another revision.
                self.request.repeat(cx.now);
            }
        }
        self.set_active(Arc::new(plugin));
    }
}
