//! Keeps the `PluginRevision`s, and the modules on disk, in step with the lifecycles.

use super::Runner;
use crate::manager::lifecycle::{Event, status};
use orlop_apimachinery::Object;
use orlop_client::ApiError;
use std::sync::atomic::Ordering;

impl Runner<'_> {
    /// Creates missing `PluginRevision`s, and updates their stages.
    pub(super) async fn record(&mut self, name: &str) -> Result<(), ApiError> {
        let Some(object) = self.cache.get("", name) else { return Ok(()) };
        let numbered = self.number_revisions(&object).await;
        if let Some(observed) = self.observed(name) {
            self.send(name, Event::Recorded(observed)).await;
        }
        let has_new = numbered?;

        let Some(Some(history)) =
            self.manager.inspect(name, |life| life.leads().then(|| status::history(life)))
        else {
            return Ok(());
        };
        if has_new {
            self.records.prune(name, object.uid(), history.limit, &history.used).await;
        }
        self.records.tell(name, object.uid(), history.stages).await
    }

    /// Returns whether a revision had no number.
    async fn number_revisions(&mut self, object: &Object) -> Result<bool, ApiError> {
        let name = object.name();
        let agreed = self.manager.inspect(name, |life| {
            life.active()
                .filter(|active| life.leads() && life.uid() == object.uid() && life.is_agreed(active))
                .cloned()
        });
        if let Some(active) = agreed.flatten() {
            self.records.recreate(object, &active.facts, active.number()).await?;
        }

        let unrecorded = self.manager.inspect(name, status::unrecorded).unwrap_or_default();
        for plugin in &unrecorded {
            plugin.number.store(self.records.record(object, &plugin.facts).await?, Ordering::Relaxed);
        }

        let Some(facts) = self.manager.inspect(name, status::unrecorded_rejection).flatten() else {
            return Ok(!unrecorded.is_empty());
        };
        let number = self.records.record(object, &facts).await?;
        self.send(name, Event::RejectionRecorded { facts, number }).await;
        Ok(true)
    }

    /// Removes the modules on disk to which no `PluginRevision` refers.
    pub(super) async fn sweep(&self) {
        let modules = &self.manager.stager.modules;
        let kept = modules.digests().await;
        modules.sweep(kept.into_iter().filter(|digest| self.records.refers_to(digest)).collect()).await;
    }
}
