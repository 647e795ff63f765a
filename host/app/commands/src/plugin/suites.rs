//! The part of `orlop plugin test` that runs gator suites.

use super::{TestArgs, Verdict, show};
use anyhow::{Context, Result, ensure};
use orlop_plugin_tools::project::Project;
use orlop_plugin_tools::rego::suite::{self, CaseResult, Outcome, Runner, Suite};
use orlop_plugin_tools::workbench::Workbench;
use std::io::{Write, stdout};

#[derive(Default)]
pub(super) struct Counts {
    pub(super) passed: usize,
    pub(super) failed: usize,
}

pub(super) fn load(project: &Project) -> Result<Vec<Suite>> {
    Ok(if project.plan.rego { suite::load(&project.directory)? } else { Vec::new() })
}

/// Prints the result of each case.
pub(super) fn run(args: &TestArgs, workbench: &Workbench, suites: &[Suite]) -> Result<Counts> {
    let mut counts = Counts::default();
    if suites.is_empty() {
        return Ok(counts);
    }

    let runner = Runner::new(workbench)?;
    for CaseResult { name, outcome, log } in suites.iter().flat_map(|suite| runner.run(suite)) {
        let name = show::printable(&name);
        for line in log.iter().filter(|_| args.log) {
            eprintln!("{name}: {}", show::printable(line));
        }

        match outcome {
            Outcome::Skipped => writeln!(stdout(), "skipped  {name}")?,
            Outcome::Passed => {
                counts.passed += 1;
                writeln!(stdout(), "ok       {name}")?;
            }
            Outcome::Failed(reason) => {
                counts.failed += 1;
                writeln!(stdout(), "FAILED   {name}")?;
                reason.lines().try_for_each(|line| writeln!(stdout(), "  {}", show::printable(line)))?;
            }
        }
    }
    Ok(counts)
}

/// Runs the suites in a file, or in a directory that is not a project.
pub(super) fn test(args: &TestArgs) -> Result<Verdict> {
    let missing = || {
        format!(
            "{} has no orlop-plugin.json; is this a plugin directory? `orlop plugin new` creates one",
            args.directory.display()
        )
    };
    ensure!(!args.update && args.module.module.is_none(), missing());
    let suites =
        suite::load(&args.directory).context("cannot search it for gator suites").with_context(missing)?;
    ensure!(!suites.is_empty(), missing());

    let Counts { passed, failed } = run(args, &super::author::workbench()?, &suites)?;
    writeln!(stdout(), "{passed} passed, {failed} failed")?;
    Ok(if failed == 0 { Verdict::Success } else { Verdict::Failure })
}
