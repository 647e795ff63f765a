//! The [trial](orlop_plugin_set::trial) of a scheduler plugin on the cluster's pods.
//!
//! A revision is tried before it becomes active, for each profile that enables it. It is also tried when a profile enables
//! it or changes its arguments, because a first revision is usually in no profile, and may need those arguments.
//!
//! A trial lists its input from the API server, and has its own engine and thread. The scheduler is not involved.

mod cluster;
mod sample;
#[cfg(test)]
mod tests;

use crate::wasm::WasmPlugin;
use crate::{Record, configuration, link};
use async_trait::async_trait;
use cluster::{Cluster, ListError};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient};
use orlop_plugin::{Kind, Runtime};
use orlop_plugin_api::annotations::SKIP_TRIAL;
use orlop_plugin_set::health::Health;
use orlop_plugin_set::object::controls;
use orlop_plugin_set::trial::{Attempt, Outcome, Trial, TrialError, TrialRunner, Verdict, decide};
use orlop_plugin_set::{ActivePlugin, PluginSets};
use orlop_scheduler::config::PluginSpec;
use orlop_scheduler::framework::{PluginError, SchedulerPlugin};
use orlop_scheduler::profile::{Enabled, PodOutcome, Profile};
use orlop_scheduler::{Checked, Clients, Engine, PluginCheck, Scheduler, TrialFailures};
use orlop_types::resources::PLUGINS;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// How long the trial for a changed profile begins new calls.
const CHECK_DURATION: Duration = Duration::from_secs(10);
/// The time for calls that is left even if loading a large cluster has used up the deadline.
const MIN_DURATION: Duration = Duration::from_secs(2);
/// The limit for listing the input of a trial.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

const OVERRIDE: &str = "to use it anyway, first apply it with --skip-trial";

/// Runs the trials of scheduler plugins.
#[derive(Clone)]
pub struct DryRuns {
    pub runtime: Arc<Runtime>,
    pub sets: PluginSets,
    /// The API server, as a user that may read all input of plugins, and the Plugins.
    pub client: Arc<dyn ApiClient>,
    /// The API server, as the user of a plugin.
    pub clients: Clients,
    /// Runs the requests of the threads that block.
    pub tasks: Handle,
}

/// A revision with its settings in one profile.
#[derive(Clone, Copy)]
struct Subject<'a> {
    plugin: &'a ActivePlugin,
    spec: &'a PluginSpec,
}

impl DryRuns {
    /// Returns the runner for new revisions, which tries them in the profiles of this scheduler.
    pub fn for_profiles_of(self, scheduler: Scheduler) -> Arc<dyn TrialRunner> {
        Arc::new(Revisions { dry_runs: self, scheduler })
    }

    /// Starts an instance whose failures do not count against the revision.
    fn open(&self, Subject { plugin, spec }: Subject<'_>) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
        let config = configuration(&plugin.options, &spec.args);
        let linked = link(&self.runtime, plugin, config).map_err(|error| error.1)?;

        let Record { user, permissions, .. } = Record::of(plugin);
        let record = Record { user, permissions, ..Record::new(Arc::new(Health::new(Arc::default()))) };
        Ok(WasmPlugin::new(linked, true, Box::new(record))?.boxed())
    }

    /// Blocks until it has tried a sample of the pods of one profile.
    fn attempts(
        &self,
        profile: &str,
        candidate: Subject<'_>,
        baseline: Option<Subject<'_>>,
        deadline: Instant,
    ) -> Result<Vec<Attempt>, ListError> {
        let cluster = self.list(Cluster::list(self.client.as_ref()))?;
        let pods = sample::order(&cluster.pods, profile);
        if pods.is_empty() {
            return Ok(Vec::new());
        }

        let mut tried = self.start(profile, candidate, &cluster)?;
        let mut outcomes =
            sample::run(&pods, deadline.max(Instant::now() + MIN_DURATION), |pod| tried.try_pod(pod));
        drop(tried);

        let has_failed = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_));
        if let Some(baseline) = baseline.filter(|_| outcomes.iter().any(|(_, outcome)| has_failed(outcome))) {
            let mut tried = self.start(profile, baseline, &cluster)?;
            let deadline = deadline.max(Instant::now()) + MIN_DURATION;
            outcomes.retain(|(pod, outcome)| {
                !has_failed(outcome)
                    || Instant::now() < deadline && !matches!(tried.try_pod(pod), PodOutcome::Failed(_))
            });
        }

        let attempt = |(pod, outcome): (&Object, Outcome)| Attempt {
            namespace: pod.namespace().to_owned(),
            object: format!("pod {}/{}", pod.namespace(), pod.name()),
            outcome,
        };
        Ok(outcomes.into_iter().map(attempt).collect())
    }

    /// Creates an engine whose only plugin is the subject.
    fn start(&self, profile: &str, subject: Subject<'_>, cluster: &Cluster) -> Result<Started, ListError> {
        let plugin = match self.open(subject) {
            Ok(plugin) => plugin,
            Err(error) => return Ok(Started::Failed(error)),
        };
        let descriptor = plugin.descriptor().clone();
        let user: Arc<str> = plugin.user().into();
        let enabled = Enabled { hooks: subject.spec.hooks, user: user.clone(), ..Enabled::new(plugin) };

        // The grants of a revision apply only once it runs. Staging has checked that they allow these reads.
        let is_running = self.sets.borrow().plugins.get(&subject.plugin.object).map(|it| it.revision)
            == Some(subject.plugin.revision);
        let own = (!user.is_empty()).then(|| (self.clients)(&user));
        let host = (!is_running || user.is_empty()).then(|| self.client.clone());
        let readers: Vec<_> = own.into_iter().chain(host).collect();

        let profile = Profile::new(profile.to_owned(), vec![enabled]);
        let related = self.list(cluster::related(self.client.as_ref(), &readers, &profile))?;
        Ok(Started::Running(Box::new(cluster.engine(profile, &descriptor, related))))
    }

    fn list<T>(&self, listing: impl Future<Output = Result<T, ListError>>) -> Result<T, ListError> {
        self.tasks.block_on(async {
            tokio::time::timeout(LIST_TIMEOUT, listing).await.map_err(|_| ListError::Timeout)?
        })
    }

    fn is_waived(&self, plugin: &ActivePlugin) -> bool {
        let object = self.list(async {
            let object = Api::dynamic(&*self.client, &PLUGINS, "").get(&plugin.object).await;
            object.map_err(|source| ListError::Request { resource: PLUGINS.to_string(), source })
        });
        let waiver = controls::waiver(plugin.digest(), &plugin.facts.spec);
        object.is_ok_and(|object| object.annotation(SKIP_TRIAL) == Some(waiver))
    }
}

enum Started {
    Running(Box<Engine>),
    Failed(PluginError),
}

impl Started {
    fn try_pod(&mut self, pod: &Object) -> PodOutcome {
        match self {
            Self::Running(engine) => engine.try_pod(pod, Instant::now()),
            Self::Failed(error) => PodOutcome::Failed(error.to_string()),
        }
    }
}

impl PluginCheck for DryRuns {
    fn check(
        &self,
        profile: &str,
        spec: &PluginSpec,
        previous: Option<&PluginSpec>,
    ) -> Result<Checked, PluginError> {
        let set = self.sets.borrow().clone();
        let Some(plugin) = set.of_kind(Kind::Scheduler).find(|it| it.name() == spec.name && !it.builtin)
        else {
            return Ok(Checked::Passed);
        };
        // The scheduler itself rejects a plugin that does not start.
        let candidate = Subject { plugin, spec };
        if self.is_waived(plugin) || self.open(candidate).is_err() {
            return Ok(Checked::Passed);
        }

        let baseline = previous.map(|spec| Subject { plugin, spec });
        let attempts = self.attempts(profile, candidate, baseline, Instant::now() + CHECK_DURATION);
        let verdict = attempts
            .and_then(|attempts| self.list(async { Ok(decide(self.client.as_ref(), &attempts).await?) }))
            .map_err(|error| PluginError::Refused {
                message: format!("{}; {OVERRIDE}", ErrorChain(&error)),
            })?;

        let described = |message| TrialFailures {
            name: plugin.object.clone(),
            revision: controls::waiver(plugin.digest(), &plugin.facts.spec),
            message,
        };
        Ok(match verdict {
            Verdict::Passed => Checked::Passed,
            Verdict::Tolerated(failures) => Checked::Tolerated(described(failures.to_string())),
            Verdict::Refused(failures) => Checked::Refused(described(format!("{failures}; {OVERRIDE}"))),
        })
    }
}

#[derive(Clone)]
struct Revisions {
    dry_runs: DryRuns,
    scheduler: Scheduler,
}

impl Revisions {
    fn attempts(&self, Trial { candidate, active, deadline }: &Trial) -> Result<Vec<Attempt>, TrialError> {
        let uses = self.scheduler.uses_of(&candidate.object, candidate.name());
        let uses = uses.map_err(|error| TrialError(error.into()))?;

        let mut attempts = Vec::new();
        for (left, (profile, spec)) in (1..=u32::try_from(uses.len()).unwrap_or(u32::MAX)).rev().zip(&uses) {
            let now = Instant::now();
            let share = deadline.saturating_duration_since(now) / left;
            let baseline = active.as_deref().map(|plugin| Subject { plugin, spec });

            let tried =
                self.dry_runs.attempts(profile, Subject { plugin: candidate, spec }, baseline, now + share);
            attempts.extend(tried.map_err(|error| TrialError(error.into()))?);
        }
        Ok(attempts)
    }
}

#[async_trait]
impl TrialRunner for Revisions {
    async fn run(&self, trial: Trial) -> Result<Vec<Attempt>, TrialError> {
        let this = self.clone();
        let attempts = tokio::task::spawn_blocking(move || this.attempts(&trial)).await;
        attempts.map_err(|error| TrialError(error.into()))?
    }
}
