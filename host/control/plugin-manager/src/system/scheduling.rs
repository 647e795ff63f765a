//! The scheduler, its plugins, its history and its leadership.

use super::{PLUGIN_MANAGER, profiles};
use crate::acceptance::Watched;
use crate::manager::PluginManager;
use orlop_apimachinery::ErrorChain;
use orlop_client::ApiClient;
use orlop_client::lease::{LeaderConfig, LeaderElector, Leadership};
use orlop_history::Recorder;
use orlop_plugin::{Kind, Runtime};
use orlop_plugin_set::PluginProvider;
use orlop_plugin_set::monitor::Monitor;
use orlop_policy_file::PolicyFile;
use orlop_scheduler::{Clients, Scheduler, SchedulerOptions};
use orlop_scheduler_adapter as scheduler;
use orlop_scheduler_adapter::{ActiveSchedulerPlugins, DryRuns};
use orlop_types::resources::SCHEDULER_PROFILES;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The scheduler and its leadership.
pub(super) struct Scheduling {
    pub(super) client: Arc<dyn ApiClient>,
    pub(super) clients: Clients,
    pub(super) runtime: Arc<Runtime>,
    pub(super) monitor: Arc<Monitor>,
    pub(super) manager: Arc<PluginManager>,
    pub(super) config_file: PolicyFile,
    pub(super) history_bytes: Option<u64>,
    pub(super) secondary: Option<String>,
    pub(super) lease: LeaderConfig,
    pub(super) tasks: TaskTracker,
    pub(super) decisions: orlop_scheduler::Decisions,
    /// Set once the configuration file has been accepted.
    pub(super) configured: Arc<tokio::sync::SetOnce<()>>,
}

/// How often a rejected configuration is retried.
const CONFIG_RETRY: Duration = Duration::from_secs(1);

/// Creates the scheduler once its configuration is valid.
async fn start(options: SchedulerOptions, cancel: &CancellationToken) -> Option<Scheduler> {
    let mut message = String::new();
    loop {
        let options = options.clone();
        match tokio::task::spawn_blocking(move || Scheduler::new(options)).await {
            Ok(Ok(scheduler)) => return Some(scheduler),
            Ok(Err(error)) => {
                let error = ErrorChain(&error).to_string();
                if error != message {
                    tracing::error!(error, "the scheduler cannot start until its configuration is fixed");
                    message = error;
                }
            }
            Err(error) => {
                tracing::error!(%error, "the scheduler cannot start");
                return None;
            }
        }
        tokio::select! {
            () = cancel.cancelled() => return None,
            () = tokio::time::sleep(CONFIG_RETRY) => {}
        }
    }
}

/// Checks a file that has changed since the last run, once the objects are merged into it and before a pod is scheduled.
async fn load_edited_file(scheduler: Scheduler) {
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || scheduler.plugins_changed()).await {
        tracing::warn!(error = %ErrorChain(&error), "scheduler configuration could not be loaded");
    }
}

impl Scheduling {
    /// Schedules whenever this process leads, until `cancel`.
    pub(super) async fn run(self, cancel: CancellationToken) {
        let mut complete = self.manager.complete();
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = complete.wait_for(|c| *c) => {}
        }
        let sets = self.manager.sets();
        let options = SchedulerOptions {
            client: self.client.clone(),
            clients: self.clients.clone(),
            definitions: (self.clients)(PLUGIN_MANAGER),
            plugins: Arc::new(ActiveSchedulerPlugins::new(
                self.runtime.clone(),
                sets.clone(),
                self.monitor.clone(),
            )),
            config_file: self.config_file.clone(),
            // UIDs are random, so ties are still broken at random, and a replay can break them in the same way.
            seed: 0,
            secondary: self.secondary.clone(),
        };
        let is_edited = self.config_file.replaced_version().is_some();
        let Some(scheduler) = start(options, &cancel).await else { return };
        let _ = self.configured.set(());
        let dry_runs = DryRuns {
            runtime: self.runtime.clone(),
            sets: sets.clone(),
            client: (self.clients)(PLUGIN_MANAGER),
            clients: self.clients.clone(),
            tasks: tokio::runtime::Handle::current(),
        };
        let scheduler =
            scheduler.explaining_to(self.decisions.clone()).checking_with(Arc::new(dry_runs.clone()));

        let client = (self.clients)(PLUGIN_MANAGER);
        let objects =
            Watched::start(client, "SchedulerProfile", &SCHEDULER_PROFILES, &self.tasks, cancel.clone());
        let Some(objects) = objects.await else { return };
        let default_profile = self.secondary.clone().unwrap_or_else(|| "default-scheduler".to_owned());
        self.tasks
            .spawn(profiles::start(objects, scheduler.clone(), self.manager.clone(), default_profile).await);
        if is_edited {
            load_edited_file(scheduler.clone()).await;
        }
        self.manager.set_trial_runner(Kind::Scheduler, dry_runs.for_profiles_of(scheduler.clone()));
        self.tasks.spawn(scheduler.clone().watch_file(cancel.clone()));
        self.tasks.spawn(scheduler::follow(sets, scheduler.clone(), self.monitor.clone(), cancel.clone()));

        // Release the Lease only after the scheduler has stopped, so that two never run at once.
        let electing = CancellationToken::new();
        let (leader, elect) = LeaderElector::start(self.client.clone(), self.lease.clone(), electing.clone());
        let election = self.tasks.spawn(elect);
        let mut leadership = leader.watch();
        while !cancel.is_cancelled() {
            let now = leadership.borrow_and_update().clone();
            if let Leadership::Leading(fence) = now {
                let term = cancel.child_token();
                let mut watched = leadership.clone();
                let ended = term.clone();
                let lost = async move {
                    let _ = watched.wait_for(|l| *l != Leadership::Leading(fence)).await;
                    ended.cancel();
                };
                let work = async {
                    let outcome = scheduler.run(term.clone()).await;
                    term.cancel();
                    outcome
                };
                let recording = async {
                    let Some(max_bytes) = self.history_bytes else { return };
                    let recorder = Recorder {
                        client: self.client.clone(),
                        max_bytes,
                        scheduler_config: self.config_file.copy(),
                    };
                    recorder.run(term.clone()).await;
                };
                let ((), (), outcome) = tokio::join!(
                    async {
                        tokio::select! { () = lost => {}, () = term.cancelled() => {} }
                    },
                    recording,
                    work
                );
                if let Err(error) = outcome {
                    let error = ErrorChain(&error).to_string();
                    tracing::error!(error, "the scheduler stopped");
                    // Another member may do better; this one tries again when the Lease is renewed.
                }
            }
            tokio::select! {
                () = cancel.cancelled() => {}
                changed = leadership.changed() => if changed.is_err() { break },
            }
        }
        electing.cancel();
        let _ = election.await;
    }
}
