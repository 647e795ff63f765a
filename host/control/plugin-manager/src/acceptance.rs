//! Watches the objects that configure the plugin system, and reports the outcome in their status and in Events.

use crate::condition::Statement;
use crate::manager::MANAGER;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::write::Reference;
use orlop_client::{Api, ApiClient, Cache, EventRecorder, EventSource, Informer, ListOptions, Occurrence};
use orlop_plugin_api::{
    Condition, ConditionReason, ConditionType, PolicyStatus, ProfileRemark, RemarkReason,
};
use orlop_scheduler::TrialFailures;
use orlop_types::ConditionStatus::{False, True};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How often files are checked for changes and failed status writes are retried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The outcome of applying a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Acceptance {
    InForce,
    /// The spec is applied, except for the settings that the message lists.
    PartlyInForce(String),
    /// The same for a SchedulerProfile, whose status also lists these settings in `plugins`.
    ProfilePartlyInForce(Vec<ProfileRemark>),
    /// A file takes precedence over the spec.
    Overridden(String),
    Refused(String),
    /// The same for a SchedulerProfile whose plugin has failed its trial. The status keeps `failures` in `plugins`.
    FailedTrial {
        cause: String,
        failures: TrialFailures,
    },
}

impl Acceptance {
    /// Adds to the outcome for the PluginPolicy what is not as that suggests.
    pub(crate) fn with_remarks(self, remarks: impl IntoIterator<Item = String>) -> Self {
        remarks.into_iter().fold(self, |acceptance, remark| match acceptance {
            Self::InForce => Self::PartlyInForce(remark),
            Self::PartlyInForce(cause) => Self::PartlyInForce(format!("{cause}; {remark}")),
            Self::ProfilePartlyInForce(_) | Self::FailedTrial { .. } => acceptance,
            Self::Overridden(cause) => Self::Overridden(format!("{cause}; {remark}")),
            Self::Refused(cause) => Self::Refused(format!("{cause}; {remark}")),
        })
    }

    /// Returns `status.plugins`.
    fn plugins(&self) -> Vec<ProfileRemark> {
        match self {
            Self::ProfilePartlyInForce(remarks) => remarks.clone(),
            Self::FailedTrial { failures, .. } => {
                let TrialFailures { name, revision, message } = failures.clone();
                vec![ProfileRemark {
                    message,
                    name,
                    reason: RemarkReason::TrialFailed,
                    revision: Some(revision),
                }]
            }
            _ => Vec::new(),
        }
    }
}

/// Returns the status of a PluginPolicy or a SchedulerProfile. The leader replaces one that cannot be read.
pub(crate) fn status(object: &Object) -> PolicyStatus {
    PolicyStatus::of(object).unwrap_or_else(|error| {
        tracing::warn!(name = object.name(), %error, "cannot read the status of a policy or a profile");
        PolicyStatus::default()
    })
}

/// Returns the failed trial that the status of a SchedulerProfile records for its current spec.
pub(crate) fn failed_trial(object: &Object) -> Option<TrialFailures> {
    let status =
        Some(status(object)).filter(|status| status.observed_generation == object.meta().generation)?;
    let entry = status.plugins.into_iter().find(|entry| entry.reason == RemarkReason::TrialFailed)?;
    Some(TrialFailures { name: entry.name, revision: entry.revision?, message: entry.message })
}

/// Returns an object's current spec and its last accepted one. Their formats are those of configuration files.
pub(crate) fn specs(object: &Object) -> (Value, Option<Value>) {
    let spec = Some(object.value_at("spec")).filter(Value::is_object);
    (spec.unwrap_or_else(|| json!({})), status(object).accepted.filter(Value::is_object))
}

/// A watch of all objects of one kind.
pub(crate) struct Watched {
    pub(crate) cache: Cache,
    gvr: &'static Gvr,
    kind: &'static str,
    client: Arc<dyn ApiClient>,
    events: EventRecorder,
    /// The revision of the cache when [`Self::next`] last returned.
    revision: AtomicU64,
    cancel: CancellationToken,
}

impl Watched {
    /// Starts the watch and waits for it to sync. Returns `None` if `cancel` fires first.
    pub(crate) async fn start(
        client: Arc<dyn ApiClient>,
        kind: &'static str,
        gvr: &'static Gvr,
        tasks: &TaskTracker,
        cancel: CancellationToken,
    ) -> Option<Self> {
        let informer = Informer::new(client.clone(), gvr.clone(), ListOptions::default());
        let (cache, following) = informer.start(cancel.clone());
        tasks.spawn(following);
        let source = EventSource { component: MANAGER.to_owned(), host: String::new() };
        let (events, writing) = EventRecorder::new(client.clone(), source);
        tasks.spawn(cancel.clone().run_until_cancelled_owned(writing));
        let revision = AtomicU64::new(0);
        cache.synced().await.then_some(Self { cache, gvr, kind, client, events, revision, cancel })
    }

    /// Waits for a change or the next poll. Returns `false` at shutdown.
    pub(crate) async fn next(&self) -> bool {
        let moved = self.cache.moved_from(self.revision());
        let moved = tokio::time::timeout_at(orlop_polling::tick(POLL_INTERVAL).deadline(), moved);
        let is_running = matches!(self.cancel.run_until_cancelled(moved).await, Some(Ok(true) | Err(_)));

        self.revision.store(self.cache.resource_version(), Ordering::Relaxed);
        is_running
    }

    /// A revision of the store that the cache had reached when [`Self::next`] last returned.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Writes a status and an Event, unless the object already has that status. `conditions` follow `Accepted`.
    pub(crate) async fn tell(
        &self,
        object: &Object,
        acceptance: &Acceptance,
        mut conditions: Vec<Condition>,
    ) {
        let (spec, before) = specs(object);
        let (holds, reason, message, accepted) = match acceptance {
            Acceptance::InForce => (True, ConditionReason::InForce, "in force".to_owned(), Some(spec)),
            Acceptance::PartlyInForce(cause) => {
                (True, ConditionReason::PartlyInForce, cause.clone(), Some(spec))
            }
            Acceptance::ProfilePartlyInForce(remarks) => {
                let messages: Vec<_> = remarks.iter().map(|remark| remark.message.as_str()).collect();
                (True, ConditionReason::PartlyInForce, messages.join("; "), Some(spec))
            }
            Acceptance::Overridden(cause) => (False, ConditionReason::Overridden, cause.clone(), before),
            Acceptance::Refused(cause) | Acceptance::FailedTrial { cause, .. } => (
                False,
                ConditionReason::Refused,
                format!("{cause}; the previous configuration remains in effect"),
                before,
            ),
        };

        let old = status(object);
        let observed_generation = object.meta().generation;
        let verdict = Statement::new(ConditionType::Accepted, holds, reason.clone(), &message);
        conditions.insert(0, verdict.into_condition(observed_generation, old.conditions.first()));
        let plugins = acceptance.plugins();
        if old.conditions == conditions && old.plugins == plugins {
            return;
        }

        let mut changed = object.to_value();
        changed["status"] = json!(PolicyStatus { observed_generation, conditions, accepted, plugins });
        if self.write_status(object.name(), &changed).await {
            self.announce(object.name(), reason.as_str(), message);
        }
    }

    /// Replaces only the conditions.
    pub(crate) async fn set_conditions(&self, object: &Object, conditions: &[Condition]) {
        let mut changed = object.to_value();
        merge_patch(&mut changed, &json!({ "status": { "conditions": conditions } }));
        self.write_status(object.name(), &changed).await;
    }

    /// Returns whether the status was written.
    async fn write_status(&self, name: &str, changed: &Value) -> bool {
        let statuses = Api::dynamic(&*self.client, self.gvr, "").subresource("status");
        let written = statuses.with_field_manager(MANAGER).replace(name, changed).await;
        written
            .inspect_err(
                |error| tracing::debug!(%error, kind = self.kind, "failed to write a status; will retry"),
            )
            .is_ok()
    }

    /// Records an Event about the object with this name, which need not exist.
    pub(crate) fn announce(&self, name: &str, reason: &str, message: String) {
        self.events.record(Occurrence {
            about: Reference {
                api_version: self.gvr.api_version(),
                kind: self.kind.to_owned(),
                name: name.to_owned(),
                uid: self.cache.get("", name).map(|object| object.uid().to_owned()).unwrap_or_default(),
                ..Reference::default()
            },
            kind: if reason == "InForce" { "Normal" } else { "Warning" }.to_owned(),
            reason: reason.to_owned(),
            message,
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }
}
