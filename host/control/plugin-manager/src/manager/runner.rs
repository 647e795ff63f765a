//! Watches the objects, sends events to the lifecycles, and writes their status.

mod actions;
mod audit;
mod declarations;
mod recording;
mod start;

use super::jobs::Finished;
use super::lifecycle::{Event, Lifecycle, Version, finalizers};
use super::observed::Observed;
use super::reconfiguration::Reconfiguration;
use super::report::writer::StatusWriter;
use super::report::{self, PluginReport};
use super::revisions::RevisionStore;
use super::{PluginManager, confinement};
use crate::chunk_collector;
use crate::finalizers::deleted::DeletedPlugins;
use crate::finalizers::tracker::Tracker;
use orlop_apimachinery::Reason;
use orlop_client::{Api, ApiClient, Cache, EventRecorder, EventSource, Informer, ListOptions};
use orlop_plugin::Kind;
use orlop_plugin_api::{Plugin, labels};
use orlop_plugin_set::PluginProvider;
use orlop_plugin_set::object::{PluginSpec, is_unmodified_builtin};
use orlop_types::resources::PLUGINS;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_secs(5);
/// How often candidates and stagings are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the permissions and latency of running plugins are rechecked.
const AUDIT_INTERVAL: Duration = Duration::from_secs(10);
/// How often unreferenced modules are removed from disk.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

struct Runner<'m> {
    manager: &'m PluginManager,
    client: Arc<dyn ApiClient>,
    cache: Cache,
    records: RevisionStore,
    /// The plugins to reconcile with their objects.
    dirty: Arc<Mutex<BTreeSet<String>>>,
    stagings: JoinSet<Finished>,
    /// Each returns the name of its plugin, and its result. Startup does not wait for them.
    trials: JoinSet<Option<(String, Event)>>,
    finalizers: Tracker,
    /// The built-in plugins whose objects could not be created.
    uncreated: BTreeSet<String>,
}

impl PluginManager {
    /// Reconciles objects, failures and the policy until `cancel` fires.
    pub async fn run(self: Arc<Self>, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
        let following_endpoints = self.stager.endpoints.start(client.clone(), &self.changed);
        let dirty: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        // A host with prerequisites loses its permission to read a plugin's objects when the Plugin is deleted.
        let deleted = self.stager.environment.prerequisites.is_none().then(Arc::<DeletedPlugins>::default);
        let informer = {
            let dirty = dirty.clone();
            let deleted = deleted.clone();
            let manager = self.clone();
            Informer::new(client.clone(), PLUGINS.clone(), ListOptions::default()).with_handler(Box::new(
                move |delta| {
                    manager.stager.endpoints.observe(delta);
                    manager.stager.names.observe(delta);
                    manager.observe(delta);
                    if let Some(deleted) = &deleted {
                        deleted.observe(delta);
                    }
                    dirty.lock().extend(delta.latest().map(|object| object.name().to_owned()));
                    manager.changed.notify_one();
                },
            ))
        };
        let (cache, following) = informer.start(cancel.clone());
        let announcing = self.announce_plugins(cache.clone());
        let following_exceptions = self.follow_exceptions(client.clone(), cancel.clone());

        self.stager.client.get_or_init(|| client.clone());
        let discovering =
            self.stager.discovery.clone().follow(client.clone(), self.changed.clone(), cancel.clone());
        let interpreters = self.stager.interpreters.embedded();
        let collecting =
            chunk_collector::run(client.clone(), interpreters, || self.leads_for(Kind::Controller));
        let (records, recording) = RevisionStore::new(client.clone(), self.changed.clone(), cancel.clone());
        let source = EventSource { component: report::MANAGER.to_owned(), host: String::new() };
        let (events, writing_events) = EventRecorder::new(client.clone(), source);
        let (leases_synced, following_leases) =
            self.leadership.follow(client.clone(), self.changed.clone(), cancel.clone());

        let following_deleted = async {
            let Some(deleted) = &deleted else { return std::future::pending().await };
            deleted.run(&*self, client.clone(), events.clone(), cancel.clone()).await;
        };

        let reporter = StatusWriter::new(client.clone(), events.clone());
        let runner = Runner {
            manager: &self,
            client: client.clone(),
            cache,
            records,
            dirty,
            stagings: JoinSet::new(),
            trials: JoinSet::new(),
            finalizers: Tracker::new(client.clone(), events.clone(), self.changed.clone()),
            uncreated: BTreeSet::new(),
        };
        let work = async {
            leases_synced.await;
            runner.work(reporter).await;
        };
        tokio::select! {
            () = following => {}
            () = announcing => {}
            () = following_exceptions => {}
            () = recording => {}
            () = collecting => {}
            () = discovering => {}
            () = following_leases => {}
            () = writing_events => {}
            () = following_endpoints => {}
            () = following_deleted => {}
            () = work => {}
            () = cancel.cancelled() => {}
        }
    }
}

impl Runner<'_> {
    async fn work(mut self, mut reporter: StatusWriter) {
        let manager = self.manager;
        let mut policies = manager.policy.clone();
        let mut policy = policies.borrow().clone();
        *manager.reconfiguration.lock() = Reconfiguration::new(policy.clone());
        self.start().await;
        self.warn_of_policy();

        let mut audits = interval(AUDIT_INTERVAL);
        let mut sweeps = interval(SWEEP_INTERVAL);
        audits.set_missed_tick_behavior(MissedTickBehavior::Delay);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Staging has checked the permissions.
        audits.reset();

        self.reconcile_builtins();
        loop {
            let is_complete = self.pass(&mut reporter).await;
            let any = |holds: fn(&Lifecycle) -> bool| manager.plugins.lock().values().any(holds);
            let is_waiting = !is_complete || any(|life| life.is_waiting(Instant::now()));

            // An activation replaces the standby, so the audit under a new policy must come first.
            let is_audit_due = policies.has_changed().unwrap_or(false);
            tokio::select! {
                () = manager.changed.notified() => {}
                changed = policies.changed() => {
                    let Ok(()) = changed else { return };
                    let previous = std::mem::replace(&mut policy, policies.borrow_and_update().clone());
                    self.follow_policy(&previous).await;
                    manager.begin_reconfiguration(policy.clone());
                }
                Some(Ok(finished)) = self.stagings.join_next(), if !is_audit_due => self.finish(finished).await,
                Some(Ok(tried)) = self.trials.join_next(), if !is_audit_due => self.finish_trial(tried).await,
                _ = audits.tick(), if any(Lifecycle::needs_audit) => self.audit().await,
                _ = sweeps.tick(), if manager.stager.modules.is_used() => self.sweep().await,
                () = sleep(POLL_INTERVAL), if any(Lifecycle::is_moving) => {}
                () = sleep(RETRY), if is_waiting => {}
            }
        }
    }

    fn reconcile_builtins(&self) {
        self.dirty.lock().extend(self.manager.builtins.iter().map(|(name, _)| (*name).to_owned()));
    }

    /// Brings all plugins up to date. Returns whether all writes succeeded.
    async fn pass(&mut self, reporter: &mut StatusWriter) -> bool {
        let manager = self.manager;
        let mut names = std::mem::take(&mut *self.dirty.lock());
        names.append(&mut self.uncreated);
        let cx = manager.context(None);
        names.extend(
            manager.plugins.lock().iter().filter(|(_, life)| life.is_due(&cx)).map(|(name, _)| name.clone()),
        );
        drop(cx);
        for name in names {
            self.reconcile(&name).await;
        }
        manager.settle_reconfiguration();
        manager.publish_if_outdated();

        let mut is_complete = self.uncreated.is_empty();
        for name in self.names() {
            self.resolve_kinds(&name).await;
            self.send(&name, Event::Tick(self.observed(&name).unwrap_or_default())).await;
            if let Err(error) = self.record(&name).await {
                tracing::warn!(plugin = name, %error, "the revisions of a plugin could not be written");
                is_complete = false;
            }
        }
        manager.publish_if_outdated();

        let statuses = self.statuses();
        reporter.publish(&self.cache, &statuses).await && is_complete
    }

    /// Also follows the stranded finalizers, so that no status reports an activation without them.
    fn statuses(&mut self) -> Vec<(String, PluginReport)> {
        let cx = self.manager.context(None);
        let plugins = self.manager.plugins.lock();
        let mut statuses: Vec<_> =
            plugins.iter().map(|(name, life)| (name.clone(), self.manager.status(name, life, &cx))).collect();

        let led = plugins.values().zip(&statuses).filter(|(_, (_, status))| status.leads());
        let stranded =
            led.flat_map(|(life, (_, status))| finalizers::stranded(life, &status.finalizers, &cx));
        self.finalizers.follow(stranded.collect());

        for (life, (_, status)) in plugins.values().zip(&mut statuses) {
            status.findings.stranded = self.finalizers.summary(life.uid());
        }
        statuses
    }

    fn names(&self) -> Vec<String> {
        self.manager.plugins.lock().keys().cloned().collect()
    }

    fn observed(&self, name: &str) -> Option<Arc<Observed>> {
        self.manager.observed.lock().get(name).cloned()
    }

    /// Reconciles one plugin with its object. Slow work continues in the background.
    async fn reconcile(&mut self, name: &str) {
        let Some(object) = self.cache.get("", name) else {
            return if self.manager.runs_without_object(name) {
                self.restore_builtin(name).await
            } else {
                self.remove(name)
            };
        };

        // The object belongs to a member that runs this built-in plugin, or did.
        let is_foreign =
            object.label(labels::BUILTIN).is_some() && self.manager.stager.excludes_builtin(name);
        if is_foreign && is_unmodified_builtin(&object) {
            return self.remove(name);
        }

        let observed = self.observed(name).filter(|observed| *observed.uid == *object.uid());
        let version = Version {
            spec: PluginSpec::of(&object),
            namespaces: confinement::parse(&object),
            observed: observed.unwrap_or_else(|| Arc::new(Observed::without_status(&object))),
        };
        self.send(name, Event::Observed(Box::new(version))).await;
    }

    fn remove(&self, name: &str) {
        self.records.forget(name);
        if self.manager.plugins.lock().remove(name).is_some() {
            tracing::info!(plugin = name, "plugin was removed");
            self.manager.counts.forget(name);
            self.manager.publish();
        }
    }

    /// Creates the object of a built-in plugin, after that has replaced the user's revision.
    async fn restore_builtin(&mut self, name: &str) {
        self.send(name, Event::Missing).await;
        let Some(Some(spec)) =
            self.manager.inspect(name, |life| (!life.is_staging()).then(|| life.builtin_spec()))
        else {
            return;
        };

        let metadata = json!({ "name": name, "labels": { labels::BUILTIN: "true" } });
        let object =
            json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin", "metadata": metadata, "spec": spec });
        let created =
            Api::<Plugin>::all(&*self.client).with_field_manager(report::MANAGER).create(&object).await;
        if let Some(error) = created.err().filter(|error| !error.is(Reason::AlreadyExists)) {
            tracing::warn!(plugin = name, %error, "failed to create the object of a built-in plugin");
            self.uncreated.insert(name.to_owned());
        }
    }
}
