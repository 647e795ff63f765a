//! Writes reports to the status of their Plugins, and announces important changes in Events.

use super::{MANAGER, PluginReport, patch};
use orlop_apimachinery::Object;
use orlop_client::write::Reference;
use orlop_client::{Api, ApiClient, ApiError, Cache, EventRecorder, Occurrence, Patch};
use orlop_plugin::Kind;
use orlop_plugin_api::{Plugin, PluginState, PluginStatus};
use orlop_types::resources::PLUGINS;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The minimum interval between writes that change only metrics.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(2);

/// The number of attempts to write a status that conflicts with other writers.
const MAX_ATTEMPTS: usize = 5;

/// Writes each status change once.
pub(in crate::manager) struct StatusWriter {
    client: Arc<dyn ApiClient>,
    events: EventRecorder,
    written: HashMap<String, LastWritten>,
}

/// The report that was last written for a plugin.
struct LastWritten {
    /// The object's UID. Nothing has been written to another object with the same name.
    uid: Box<str>,
    report: PluginReport,
    at: Instant,
}

impl StatusWriter {
    pub(in crate::manager) fn new(client: Arc<dyn ApiClient>, events: EventRecorder) -> Self {
        Self { client, events, written: HashMap::new() }
    }

    /// Writes the changed reports. Returns whether none is left to write.
    pub(in crate::manager) async fn publish(
        &mut self,
        cache: &Cache,
        reports: &[(String, PluginReport)],
    ) -> bool {
        self.written.retain(|name, _| reports.iter().any(|(reported, _)| reported == name));

        let mut is_complete = true;
        for (name, report) in reports {
            // Without an object there is nothing to write to; its creation will wake us.
            let Some(object) = cache.get("", name) else { continue };
            match self.publish_one(&object, report).await {
                Ok(is_done) => is_complete &= is_done,
                Err(error) if error.is_not_found() => {}
                Err(error) => {
                    tracing::warn!(plugin = %name, %error, "the status of a plugin could not be written");
                    is_complete = false;
                }
            }
        }
        is_complete
    }

    /// Returns `false` if the write is postponed.
    async fn publish_one(&mut self, object: &Arc<Object>, report: &PluginReport) -> Result<bool, ApiError> {
        let last = self.written.get(object.name()).filter(|last| *last.uid == *object.uid());
        if last.is_some_and(|last| last.report == *report) {
            return Ok(true);
        }

        // Until it has reconciled the object, a master can report only the progress of a new spec.
        let stored = PluginStatus::of(object)?;
        if report.generation == 0 && !(report.leads() && report.is_loading(stored.observed_generation)) {
            return Ok(true);
        }
        let is_recent = |last: &&LastWritten| last.at.elapsed() < MIN_WRITE_INTERVAL;
        if last.filter(is_recent).is_some_and(|last| differs_in_metrics_only(report, &last.report)) {
            return Ok(false);
        }

        let is_news = match last {
            Some(last) => deserves_event(report, &last.report),
            None => !is_stored(report, &stored),
        };
        self.write(object, report).await?;
        if is_news && report.leads() && report.generation > 0 {
            self.announce(object, report);
        }

        let report = PluginReport { is_outdated: false, ..report.clone() };
        let last = LastWritten { uid: object.uid().into(), report, at: Instant::now() };
        self.written.insert(object.name().to_owned(), last);
        Ok(true)
    }

    /// Merges into the object's current status, keeping the entries of other masters. Unlike [`Api::modify`], the first
    /// attempt uses the cached object, which can contain a module.
    async fn write(&self, object: &Arc<Object>, report: &PluginReport) -> Result<(), ApiError> {
        let mut latest = object.clone();
        for _ in 1..MAX_ATTEMPTS {
            match self.merge_status(&latest, report).await {
                Err(error) if error.is_conflict() => {
                    latest = self.plugins().undecoded().get(object.name()).await?;
                    if latest.uid() != object.uid() {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
        self.merge_status(&latest, report).await
    }

    async fn merge_status(&self, object: &Object, report: &PluginReport) -> Result<(), ApiError> {
        // After this master has written another report, the cached object may still show the one before it.
        let is_unchanged = self.written.get(object.name()).is_none_or(|last| last.report.own == report.own);
        if !report.leads() && is_unchanged && patch::has_entry(object, &report.own)? {
            return Ok(());
        }

        let patch = Patch::merge(json!({ "status": patch::status(object, report)? }));
        self.plugins()
            .patch_status(object.name(), patch.if_unchanged(object.meta().resource_version))
            .await
            .map(drop)
    }

    fn plugins(&self) -> Api<'_, Plugin> {
        Api::all(&*self.client).with_field_manager(MANAGER)
    }

    fn announce(&self, object: &Object, report: &PluginReport) {
        let good = matches!(report.state, PluginState::Active | PluginState::Shadow | PluginState::Canary);
        let reason = match report.state {
            PluginState::Shadow => "PluginShadow",
            PluginState::Canary => "PluginCanary",
            PluginState::Active => "PluginActivated",
            PluginState::Degraded => "PluginDegraded",
            PluginState::Waiting => "PluginWaiting",
            PluginState::Refused => "PluginRefused",
            PluginState::RolledBack => "PluginRolledBack",
            PluginState::Suspended => "PluginSuspended",
            PluginState::Disabled => "PluginDisabled",
            PluginState::Loading | PluginState::Other(_) => return,
        };
        let mut message = report.message.clone();
        if report.state == PluginState::Active && report.revisions.active > 0 {
            message = format!("{message}, revision {}", report.revisions.active);
        }
        if good && !report.stages.passed.is_empty() {
            let stages = report.stages.passed.iter();
            let took = stages.map(|(s, d)| format!("{} {:.1} ms", s.as_str(), d.as_secs_f64() * 1e3));
            message = format!("{message} ({})", took.collect::<Vec<_>>().join(", "));
        }
        self.events.record(Occurrence {
            about: Reference {
                api_version: PLUGINS.api_version(),
                kind: "Plugin".to_owned(),
                name: object.name().to_owned(),
                uid: object.uid().to_owned(),
                resource_version: object.meta().resource_version.to_string(),
                ..Reference::default()
            },
            kind: if good { "Normal" } else { "Warning" }.to_owned(),
            reason: reason.to_owned(),
            message,
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }
}

/// Whether two numbers are those of different revisions. A revision gets its number only when it is recorded.
const fn is_another_revision(one: u64, other: u64) -> bool {
    one != other && one > 0 && other > 0
}

/// Failure counts alone deserve no Event.
fn deserves_event(now: &PluginReport, before: &PluginReport) -> bool {
    is_another_revision(now.revisions.active, before.revisions.active)
        || now.state != before.state
        || now.reason != before.reason
        || now.revisions.active_digest != before.revisions.active_digest
}

/// Whether the object already has this status, for example after a restart.
fn is_stored(report: &PluginReport, stored: &PluginStatus) -> bool {
    !is_another_revision(report.revisions.active, stored.active_revision.unwrap_or(0))
        && stored.is(&report.state)
        && stored.active_digest == report.revisions.active_digest
}

/// Such a change need not be written immediately.
fn differs_in_metrics_only(now: &PluginReport, before: &PluginReport) -> bool {
    if now.leads() {
        without_metrics(now) == without_metrics(before)
    } else {
        now.own.without_metrics() == before.own.without_metrics()
    }
}

fn without_metrics(report: &PluginReport) -> PluginReport {
    let mut bare = PluginReport { own: report.own.without_metrics(), is_outdated: false, ..report.clone() };
    bare.stages.shadow = None;
    bare.stages.canary = None;

    // A controller retries its failing keys many times a second.
    let is_retrying = report.failures > 0 && report.names.kind == Kind::Controller.as_str();
    if is_retrying {
        bare.failures = 1;
    }
    if is_retrying || matches!(report.state, PluginState::Shadow | PluginState::Canary) {
        bare.message.clear();
    }
    bare
}
