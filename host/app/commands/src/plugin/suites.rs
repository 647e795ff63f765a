//! The part of `orlop plugin test` that runs gator suites.

use super::results::{Results, Status, indented};
use super::{TestArgs, Verdict, show};
use anyhow::{Result, ensure};
use orlop_plugin_tools::project::{Project, ProjectError};
use orlop_plugin_tools::rego::suite::{self, CaseResult, Outcome, Runner, Suite};
use orlop_plugin_tools::workbench::Workbench;

pub(super) fn load(project: &Project) -> Result<Vec<Suite>> {
    if !project.is_rego() {
        return Ok(Vec::new());
    }

    let mut suites = suite::load(&project.path())?;
    if project.own_directory().is_none() && project.tests().is_dir() {
        suites.extend(suite::load(&project.tests())?);
    }
    Ok(suites)
}

/// Returns whether any case had a violation.
pub(super) fn run(
    args: &TestArgs,
    workbench: &Workbench,
    suites: &[Suite],
    results: &mut Results,
) -> Result<bool> {
    if suites.is_empty() {
        return Ok(false);
    }

    let runner = Runner::new(workbench)?;
    let mut is_violated = false;
    for CaseResult { name, outcome, has_violations, log } in suites.iter().flat_map(|suite| runner.run(suite))
    {
        is_violated |= has_violations;
        for line in log.iter().filter(|_| args.log) {
            eprintln!("{}", show::printable(&format!("{name}: {line}")));
        }

        let (status, details) = match outcome {
            Outcome::Skipped => (Status::Skipped, Vec::new()),
            Outcome::Passed => (Status::Passed, Vec::new()),
            Outcome::Failed(reason) => (Status::Failed, indented(reason.lines())),
        };
        results.add(&name, "", status, details)?;
    }
    Ok(is_violated)
}

/// A wrong path is undefined in Rego, so only a violation shows that a policy works.
pub(super) fn warn_of_no_violation() {
    eprintln!(
        "warning: no test made the policy deny or warn, so it may allow every request; add a test that violates \
         it, or check its paths in `input`, its kinds and its enforcement action"
    );
}

/// Runs suites without a plugin.
pub(super) fn test(args: &TestArgs, suites: &[Suite]) -> Result<Verdict> {
    ensure!(
        !args.update && !args.faults && args.module.module.is_none(),
        "{} has only gator suites; --update, --faults and --module are for golden tests",
        args.directory.display()
    );

    let mut results = Results::new(args.output);
    if !run(args, &super::author::workbench()?, suites, &mut results)? {
        warn_of_no_violation();
    }
    results.finish("")
}

/// Runs the suites in a path that is not a plugin. `error` is the result if it has none.
pub(super) fn test_instead(args: &TestArgs, error: anyhow::Error) -> Result<Verdict> {
    if !matches!(error.downcast_ref(), Some(ProjectError::NoPlugin(_) | ProjectError::Name(_))) {
        return Err(error);
    }

    match suite::load(&args.directory) {
        Ok(suites) if suites.is_empty() => Err(error),
        Ok(suites) => test(args, &suites),
        Err(cause) => {
            Err(anyhow::Error::new(cause).context("cannot search it for gator suites").context(error))
        }
    }
}
