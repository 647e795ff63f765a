//! The files in `--policies`. Their problems are published on the master's Node, so the doctor sees those of all masters.

use super::master::Master;
use crate::directories::Layout;
use orlop_apimachinery::UserInfo;
use orlop_client::{Api, ApiClient, Patch};
use orlop_doctor::POLICY_FILE_PROBLEMS;
use orlop_policy_file::{POLL_INTERVAL, PolicyFile};
use orlop_types::core::v1::Node;
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A Node that has registered again gets its annotation back after this time.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(60);
/// How often a problem that persists is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
const MAX_PROBLEM_LENGTH: usize = 1000;

#[derive(Clone, Default)]
pub(super) struct PolicyFiles {
    pub(super) authorization: PolicyFile,
    pub(super) plugins: PolicyFile,
    pub(super) scheduler: PolicyFile,
}

impl PolicyFiles {
    pub(super) fn new(directory: Option<&Path>, layout: &Layout) -> Self {
        Self::with_copies(directory, &layout.policy_copies())
    }

    pub(super) fn with_copies(directory: Option<&Path>, copies: &Path) -> Self {
        let Some(directory) = directory else { return Self::default() };
        let file = |name: &str, copy: &str| PolicyFile::with_copy(directory.join(name), copies.join(copy));
        Self {
            // Under the file's own name, a backup would bring back the grants of a deleted file.
            authorization: file("authorization.yaml", "last-authorization.yaml"),
            plugins: file("plugins.yaml", "plugins.yaml"),
            scheduler: file("scheduler.yaml", "scheduler.yaml"),
        }
    }

    pub(super) fn start_reporting(&self, master: &Master<'_>) {
        let client = master.api.loopback(UserInfo::master("system:apiserver"));
        let report = self.clone().report(client, master.node.name.clone());
        master.tasks.spawn(report);
    }

    pub(super) fn problems(&self) -> Option<String> {
        let lines: Vec<String> = [&self.authorization, &self.plugins, &self.scheduler]
            .into_iter()
            .filter_map(PolicyFile::problem)
            .map(|problem| problem.replace('\n', " ").chars().take(MAX_PROBLEM_LENGTH).collect())
            .collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// Logs the problems, for a process without a Node.
    pub(super) async fn log_problems(self) {
        let mut log = ProblemLog::default();
        loop {
            orlop_polling::tick(POLL_INTERVAL).await;
            log.update(self.problems());
        }
    }

    async fn report(self, client: Arc<dyn ApiClient>, node: String) {
        let mut log = ProblemLog::default();
        // The first write removes what an earlier process has published.
        let mut due = Some(Instant::now());

        loop {
            orlop_polling::tick(POLL_INTERVAL).await;
            if log.update(self.problems()) {
                due = Some(Instant::now());
            }
            if due.is_none_or(|due| due > Instant::now()) {
                continue;
            }

            let problems = &log.problems;
            let patch = json!({"metadata": {"annotations": {POLICY_FILE_PROBLEMS: problems}}});
            match Api::<Node>::all(&*client).patch(&node, Patch::merge(patch)).await {
                Ok(_) => due = problems.is_some().then(|| Instant::now() + REPUBLISH_INTERVAL),
                Err(error) if error.is_not_found() && problems.is_none() => due = None,
                Err(error) => {
                    tracing::debug!(%error, "cannot publish the state of the policy files, retrying")
                }
            }
        }
    }
}

/// Logs the problems when they change, and again while they persist.
#[derive(Default)]
pub(super) struct ProblemLog {
    problems: Option<String>,
    logged: Option<Instant>,
}

impl ProblemLog {
    /// Returns whether the problems have changed.
    pub(super) fn update(&mut self, problems: Option<String>) -> bool {
        let has_changed = problems != self.problems;
        self.problems = problems;

        if has_changed || self.logged.is_none_or(|logged| logged.elapsed() >= REMINDER_INTERVAL) {
            self.logged = Some(Instant::now());
            for problem in self.problems.iter().flat_map(|all| all.lines()) {
                tracing::warn!(problem, "a policy file needs attention");
            }
        }
        has_changed
    }
}
