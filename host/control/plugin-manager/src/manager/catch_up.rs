//! Loads the cluster's active revision from its `PluginRevision` on a master that does not run it.
//!
//! That is how followers roll back, and how a master recovers whose source is missing or has other content.

use super::entry::Entry;
use super::report::PluginStatus;
use super::stage::Refusal;
use super::{PluginManager, Session, revisions};
use crate::object::{NOT_ENABLED, PluginSpec, StageError};
use crate::scope::Scope;
use crate::set::ActivePlugin;
use futures::FutureExt;
use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The delay after a failed attempt.
const RETRY: Duration = Duration::from_secs(10);

/// Why this master cannot run a revision.
pub(super) struct LoadError {
    number: u64,
    pub(super) message: String,
    /// Whether the operator forbids it.
    is_ban: bool,
    lacks_permission: bool,
    /// `None` if only a restart can help.
    retry_at: Option<Instant>,
}

impl LoadError {
    pub(super) fn new(number: u64, error: &StageError) -> Self {
        Self {
            number,
            message: error.to_string(),
            is_ban: error.is_ban(),
            lacks_permission: error.lacks_permission(),
            retry_at: (error.reason() != NOT_ENABLED).then(|| Instant::now() + RETRY),
        }
    }
}

/// What an attempt is based on. Its result is discarded if any of this has changed.
#[derive(Clone, PartialEq)]
pub(super) struct Attempt {
    uid: Box<str>,
    number: u64,
    /// The fingerprint of the spec and the plugin policy.
    fingerprint: Option<String>,
}

/// A finished attempt.
pub(super) struct CaughtUp {
    name: String,
    attempt: Attempt,
    /// Whether the spec requests this revision.
    is_requested: bool,
    result: Result<ActivePlugin, StageError>,
}

impl Entry {
    /// Why this master does not run the agreed revision. `None` if it does, or has not tried yet.
    pub(super) fn load_error(&self) -> Option<&LoadError> {
        self.last_load_error.as_ref().filter(|error| error.number == self.agreed.number() && self.is_behind())
    }

    /// Whether the operator has withdrawn the agreed revision. A missing role does not withdraw an admission plugin,
    /// because that would relax a policy: its `failurePolicy` applies.
    pub(super) fn is_withdrawn(&self) -> bool {
        let is_admission = self.kind() == Some(Kind::Admission);
        self.load_error().is_some_and(|error| error.is_ban && !(error.lacks_permission && is_admission))
    }

    /// Whether revision `number` is of a built-in plugin, whose module refuses the recorded settings.
    pub(super) fn rejects_own_record(&self, number: u64) -> bool {
        self.builtin_revision == number
            && self.last_load_error.as_ref().is_some_and(|error| error.number == number)
    }

    fn attempt(&self) -> Attempt {
        Attempt { uid: self.uid.clone(), number: self.agreed.number(), fingerprint: self.staged.clone() }
    }

    fn must_catch_up(&self) -> bool {
        let is_promoted =
            self.candidate.as_ref().is_some_and(|rolling| self.is_agreed(&rolling.candidate.plugin));
        self.is_behind()
            && self.is_settled()
            && (self.leads || self.observed.is_current && !is_promoted)
            && self.catching_up != Some(self.attempt())
            && self.load_error().is_none_or(|error| error.retry_at.is_some_and(|at| at <= Instant::now()))
    }
}

impl PluginManager {
    /// Starts loading the agreed revisions that this master lacks.
    pub(super) async fn catch_up(self: &Arc<Self>, session: &mut Session) {
        let due: Vec<(String, Attempt)> = {
            let entries = self.entries.lock();
            let due = entries.iter().filter(|(_, entry)| entry.must_catch_up());
            due.map(|(name, entry)| (name.clone(), entry.attempt())).collect()
        };

        for (name, attempt) in due {
            if let Some(object) = session.cache.get("", &name) {
                self.start_attempt(session, &object, attempt).await;
            }
        }
    }

    async fn start_attempt(self: &Arc<Self>, session: &mut Session, object: &Object, attempt: Attempt) {
        let name = object.name().to_owned();
        let number = attempt.number;
        session.revision_store.fetch(&name, number).await;

        let Some((spec, kept)) = self.recorded(session, object, number).await else {
            let error = StageError::RevisionNotFound { name: revisions::name(&name, number) };
            return self.finish_catch_up(CaughtUp { name, attempt, is_requested: false, result: Err(error) });
        };
        let is_requested = PluginSpec::of(object).is_ok_and(|requested| match requested.pinned() {
            Some(pinned) => pinned == number,
            None => session.revision_store.is_same(&name, object.uid(), number, &requested),
        });

        if self
            .with_entry(&name, |entry| entry.agreed.scope.is_none() && entry.kind() == Some(Kind::Admission))
        {
            let module = kept.as_ref().map(|(_, kept)| kept.module.as_slice());
            let scope = Scope::from_record(number, &spec, module);
            self.with_entry(&name, |entry| entry.recorded_scope = Some(scope));
        }

        let (mut request, progress) = self.request(&name, spec, kept, self.next_serial());
        request.number = number;
        self.with_entry(&name, |entry| entry.catching_up = Some(attempt.clone()));

        let stager = self.stager.clone();
        session.catching_up.spawn(async move {
            let staged = AssertUnwindSafe(stager.stage(request, &progress)).catch_unwind().await;
            let result = staged.unwrap_or_else(|_| Err(Refusal::aborted())).map_err(|refusal| refusal.error);
            CaughtUp { name, attempt, is_requested, result }
        });
    }

    /// Activates the revision, unless the cluster has moved on.
    pub(super) fn finish_catch_up(&self, CaughtUp { name, attempt, is_requested, result }: CaughtUp) {
        let result =
            result.and_then(|plugin| self.stager.names.check(&name, &plugin.facts.names).map(|()| plugin));

        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(&name) else { return };
        entry.catching_up.take_if(|running| *running == attempt);
        if entry.attempt() != attempt || !entry.is_behind() {
            return;
        }

        let plugin = match result {
            Ok(plugin) => plugin,
            Err(error) => {
                if entry.load_error().is_none() {
                    tracing::warn!(plugin = name, revision = attempt.number, %error, "cannot load the active revision");
                }
                entry.last_load_error = Some(LoadError::new(attempt.number, &error));
                return;
            }
        };
        tracing::info!(plugin = name, revision = attempt.number, "loaded the cluster's active revision");

        if entry.observed.rolled_back.is_none() {
            entry.held = None;
            entry.candidate = None;
            if is_requested {
                entry.standing = PluginStatus::active(&plugin);
                entry.staging = None;
                entry.retry = None;
            } else {
                // The spec was staged, or is being compared, beside another revision.
                entry.again();
            }
        }
        entry.set_active(Arc::new(plugin));

        drop(entries);
        self.publish();
    }
}
