//! `orlop plugin test --faults`: runs a controller in the real host, against a real API server in this process, and
//! injects one fault at a time.
//!
//! Each request of a golden test is a scenario. It first runs several times without a fault, which shows its steps and the
//! values that the controller generates. It then runs once for each step and fault, and must end in the same state.

mod cluster;
mod findings;
mod injection;
mod journal;
mod scenario;

use crate::golden::{Golden, GoldenError};
use crate::workbench::Workbench;
use cluster::Trial;
use futures::{StreamExt, TryStreamExt, stream};
use journal::Injection;
use orlop_pki::Pki;
use orlop_plugin::{Compiled, Kind};
use scenario::Scenario;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The number of runs without a fault. A value that differs between them is generated.
const UNDISTURBED_RUNS: u32 = 3;
/// The number of further runs before a finding is reported. A value with few alternatives can be equal by chance.
const CONFIRMING_RUNS: u32 = 8;
/// The number of clusters at a time. They mostly wait for retries.
const MAX_CLUSTERS: usize = 16;

/// Why the faults cannot be tested.
#[derive(Debug, thiserror::Error)]
pub enum FaultsError {
    /// Only controllers have steps.
    #[error("--faults is for controllers, and this is a plugin of kind {0}")]
    NotAController(Kind),
    /// A test's input is invalid. The author must fix it.
    #[error(transparent)]
    Golden(#[from] GoldenError),
    /// The plugin does not start, or its cluster cannot be set up.
    #[error("cannot {action}")]
    Setup {
        /// What was attempted.
        action: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Returns a function that adds the action to an error.
fn setup<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    action: impl Into<String>,
) -> impl FnOnce(E) -> FaultsError {
    move |source| FaultsError::Setup { action: action.into(), source: source.into() }
}

/// The result of one scenario.
#[derive(Debug)]
pub struct Report {
    /// The test's name, and the request's title.
    pub title: String,
    /// The number of faults that were injected.
    pub faults: usize,
    /// The error with which the controller ends even without a fault. The steps after it are not tested.
    pub error: Option<String>,
    /// What went wrong, each with the faults that caused it.
    pub findings: BTreeMap<String, Vec<String>>,
}

/// Tests all scenarios, and returns their reports in order.
///
/// # Errors
/// See [`FaultsError`].
pub fn run(workbench: &Workbench, plugin: &Compiled, tests: &[Golden]) -> Result<Vec<Report>, FaultsError> {
    if plugin.manifest().kind != Kind::Controller {
        return Err(FaultsError::NotAController(plugin.manifest().kind));
    }
    let mut scenarios = Vec::new();
    for test in tests {
        scenarios.extend(Scenario::read_all(workbench, plugin, test)?);
    }

    let directory = tempfile::tempdir().map_err(setup("create a temporary directory"))?;
    let pki = cluster::create_pki(directory.path())?;
    let clusters = Semaphore::new(MAX_CLUSTERS);

    // The caller may be inside another runtime.
    let block = || {
        let all =
            futures::future::try_join_all(scenarios.iter().map(|scenario| test(scenario, &pki, &clusters)));
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        runtime.map_err(setup("start a runtime"))?.block_on(all)
    };
    std::thread::scope(|scope| scope.spawn(block).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

async fn test(scenario: &Arc<Scenario>, pki: &Pki, clusters: &Semaphore) -> Result<Report, FaultsError> {
    let play = |trial: Trial| async move {
        let _permit = clusters.acquire().await;
        cluster::play(scenario, pki, trial).await
    };

    let undisturbed = (0..UNDISTURBED_RUNS).map(|number| play(Trial { number, injection: None }));
    let mut expected = findings::Expected::new(futures::future::try_join_all(undisturbed).await?);
    let mut report = Report {
        title: scenario.title.clone(),
        faults: 0,
        error: expected.error(),
        findings: BTreeMap::new(),
    };
    for finding in expected.findings() {
        report.findings.insert(finding, vec!["without any fault".to_owned()]);
    }
    if !report.findings.is_empty() {
        return Ok(report);
    }

    let mut injections = expected.injections();
    injections.extend(scenario.late_resources().into_iter().map(Injection::LateWatch));
    let disturbed: Vec<_> =
        injections.into_iter().map(|it| play(Trial { number: 0, injection: Some(it) })).collect();
    let runs: Vec<_> = stream::iter(disturbed).buffered(MAX_CLUSTERS).try_collect().await?;

    if runs.iter().any(|run| !expected.compare(run).is_empty()) {
        let confirming = (0..CONFIRMING_RUNS).map(|_| play(Trial { number: 0, injection: None }));
        expected.extend(futures::future::try_join_all(confirming).await?);
    }

    for run in &runs {
        let Some(cause) = &run.injected else { continue };
        report.faults += 1;
        for finding in expected.compare(run) {
            report.findings.entry(finding).or_default().push(cause.clone());
        }
    }
    Ok(report)
}
