//! Performs the actions of a lifecycle, and returns their results to it.

use super::Runner;
use crate::manager::jobs::Finished;
use crate::manager::lifecycle::{Action, Event, crds, finalizers};
use crate::manager::stage::Refusal;
use crate::manager::{report, trials};
use orlop_apimachinery::Object;
use orlop_client::{Api, Patch};
use orlop_plugin_api::annotations::ROLLBACK;
use orlop_plugin_api::{Plugin, Stage};
use orlop_plugin_set::crds::{Changes, CrdError, Installation};
use orlop_plugin_set::object::{PluginSpec, StageError, controls};
use orlop_plugin_set::scope::Scope;
use orlop_plugin_set::{ActivePlugin, PluginProvider};
use serde_json::json;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The runner does nothing else while it installs CRDs.
const CRD_TIMEOUT: Duration = Duration::from_secs(5);
/// At startup, writes wait for the runner to load the admission plugins, so it must not wait for a write.
const CRD_STARTUP_TIMEOUT: Duration = Duration::from_millis(500);

impl Runner<'_> {
    pub(super) async fn send(&mut self, name: &str, event: Event) {
        let mut actions = VecDeque::from([Action::Then(event.into())]);
        while let Some(action) = actions.pop_front() {
            let Some(event) = self.perform(name, action).await else { continue };

            // The consequences of an action precede the next one.
            for consequence in self.manager.handle(name, event, Some(&self.records)).into_iter().rev() {
                actions.push_front(consequence);
            }
        }
    }

    async fn perform(&mut self, name: &str, action: Action) -> Option<Event> {
        match action {
            Action::Then(event) => Some(*event),
            Action::Stage(job) if job.is_awaited => {
                let finished = self.manager.run_job(name, job, Some(&self.records)).await;
                Some(self.result(finished).await)
            }
            Action::Stage(job) => {
                self.stagings.spawn(self.manager.run_job(name, job, Some(&self.records)));
                None
            }
            Action::Try(job) => {
                let name = name.to_owned();
                let client = self.client.clone();
                self.trials.spawn(async move { Some((name, trials::run(job, client.as_ref()).await?)) });
                None
            }
            Action::Fetch { serial, number } => Some(self.fetch(name, serial, number).await),
            Action::ReadScope(number) => Some(Event::ScopeRead(self.read_scope(name, number).await?)),
            Action::Authorize { plugin, purpose } => {
                let is_allowed = self.check_allowed(&plugin).await.is_ok();
                Some(Event::Authorized { plugin, purpose, is_allowed })
            }
            Action::InstallCrds { plugin, changes, promotion } => {
                Some(Event::CrdsInstalled { promotion, result: self.install_crds(&plugin, changes).await })
            }
            Action::EndRollback { generation, rollback, unpins } => {
                self.end_rollback(name, generation, &rollback, unpins).await;
                None
            }
            Action::Forget => {
                self.records.forget(name);
                self.manager.counts.forget(name);
                None
            }
            Action::Publish | Action::Wake | Action::CountRefusal(_) | Action::CountRollback(_) => None,
        }
    }

    /// Handles a staging that ran in the background.
    pub(super) async fn finish(&mut self, finished: Finished) {
        let name = finished.name.clone();
        let event = self.result(finished).await;
        self.send(&name, event).await;
        self.dirty.lock().insert(name);
    }

    pub(super) async fn finish_trial(&mut self, tried: Option<(String, Event)>) {
        if let Some((name, event)) = tried {
            self.send(&name, event).await;
            self.dirty.lock().insert(name);
        }
    }

    async fn result(&self, Finished { name, serial, progress, mut result }: Finished) -> Event {
        self.manager.counts.passed(&progress.passed());
        let Some(Ok(plugin)) = &result else { return Event::Staged { serial, result } };

        // A follower needs the number to recognize the revision that the leader has activated.
        if plugin.number() == 0
            && !self.manager.leads_for(plugin.manifest().kind)
            && let Some(object) = self.cache.get("", &name)
            && let Some(number) = self.records.number(&object, &plugin.facts)
        {
            plugin.number.store(number, Ordering::Relaxed);
        }

        if let Err(error) = self.check_declarations(&name, serial, plugin) {
            result = Some(Err(Refusal::of(plugin, error, Stage::Verify)));
        } else if let Err(error) = self.check_finalizers(&name, serial, plugin).await {
            result = Some(Err(Refusal::of(plugin, error, Stage::Warm)));
        } else if self.manager.inspect(&name, |life| crds::are_needed(life, serial, plugin)) == Some(true)
            && let Err(error) = self.install_crds(plugin, Changes::CreateAndUpdate).await
        {
            result = Some(Err(Refusal::of(plugin, error.into(), Stage::Warm)));
        }
        Event::Staged { serial, result }
    }

    async fn check_finalizers(
        &self,
        name: &str,
        serial: u64,
        plugin: &ActivePlugin,
    ) -> Result<(), StageError> {
        let dropped = {
            let cx = self.manager.context(None);
            self.manager.inspect(name, |life| finalizers::dropped(life, serial, plugin, &cx))
        };
        for finalizer in dropped.unwrap_or_default() {
            finalizer.check_update(&*self.client).await?;
        }
        Ok(())
    }

    async fn fetch(&self, name: &str, serial: u64, number: u64) -> Event {
        self.records.fetch(name, number).await;
        let Some(object) = self.cache.get("", name) else {
            return Event::Fetched { serial, is_requested: false };
        };

        let is_requested = PluginSpec::of(&object).is_ok_and(|requested| match requested.pinned() {
            Some(pinned) => pinned == number,
            None => self.records.is_same(name, object.uid(), number, &requested),
        });
        Event::Fetched { serial, is_requested }
    }

    async fn read_scope(&self, name: &str, number: u64) -> Option<Scope> {
        let object = self.cache.get("", name)?;
        let (spec, module) = self.records.find(name, object.uid(), number)?;

        let kept = self.manager.stager.kept(&spec, module).await;
        Some(Scope::from_record(number, &spec, kept.as_ref().map(|kept| &kept.module)))
    }

    /// The lifecycle asks again if this fails.
    async fn end_rollback(&self, name: &str, generation: i64, rollback: &str, unpins: bool) {
        let is_current = |object: &Object| {
            object.meta().generation == generation && object.annotation(ROLLBACK).as_deref() == Some(rollback)
        };
        let Some(object) = self.cache.get("", name).filter(|object| is_current(object)) else { return };

        let metadata = json!({ "annotations": { ROLLBACK: null } });
        let patch = if unpins {
            let field = if controls::rollback_target(rollback) == Some(0) { "enabled" } else { "revision" };
            json!({ "metadata": metadata, "spec": { field: null } })
        } else {
            json!({ "metadata": metadata })
        };

        let plugins = Api::<Plugin>::all(&*self.client).with_field_manager(report::MANAGER);
        match plugins.patch(name, Patch::merge(patch).if_unchanged(object.meta().resource_version)).await {
            Ok(_) => tracing::info!(plugin = name, "the rollback of a plugin has ended"),
            // The status says that the revision is still pinned.
            Err(error) => tracing::debug!(plugin = name, %error, "cannot end the rollback of a plugin"),
        }
    }

    async fn install_crds(&self, plugin: &ActivePlugin, changes: Changes) -> Result<(), CrdError> {
        let manager = self.manager;
        if !manager.leads_for(plugin.manifest().kind) {
            return Ok(());
        }

        let installation = Installation {
            client: self.client.as_ref(),
            access: manager.stager.access.as_ref(),
            plugin,
            changes,
        };
        let timeout = if *manager.startup.users_loaded.borrow() { CRD_TIMEOUT } else { CRD_STARTUP_TIMEOUT };
        installation.run(tokio::time::Instant::now() + timeout).await
    }
}
