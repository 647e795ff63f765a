//! `orlop plugin test --faults`: prints the report of each scenario.

use super::{TestArgs, Verdict, show};
use anyhow::{Result, ensure};
use orlop_plugin::Compiled;
use orlop_plugin_tools::faults::{self, Report};
use orlop_plugin_tools::golden::Golden;
use orlop_plugin_tools::workbench::Workbench;
use std::io::{Write, stdout};

/// The number of faults that are shown for one finding.
const MAX_CAUSES: usize = 3;

pub(super) fn test(
    args: &TestArgs,
    workbench: &Workbench,
    plugin: &Compiled,
    tests: &[Golden],
) -> Result<Verdict> {
    let reports = faults::run(workbench, plugin, tests)?;
    ensure!(!reports.is_empty(), "no test has `requests` and a configuration with which the plugin starts");
    if args.log {
        workbench.take_log().iter().for_each(|line| eprintln!("{}", show::printable(line)));
    }

    reports.iter().try_for_each(print)?;
    let failed = reports.iter().filter(|report| !report.findings.is_empty()).count();
    let faults: usize = reports.iter().map(|report| report.faults).sum();
    writeln!(stdout(), "{} passed, {failed} failed, {faults} faults injected", reports.len() - failed)?;
    Ok(if failed == 0 { Verdict::Success } else { Verdict::Failure })
}

fn print(report: &Report) -> Result<()> {
    let verdict = if report.findings.is_empty() { "ok" } else { "FAILED" };
    writeln!(stdout(), "{verdict:8} {} ({} faults)", show::printable(&report.title), report.faults)?;
    if let Some(error) = &report.error {
        writeln!(stdout(), "  note: it ends with an error even without a fault: {}", show::printable(error))?;
    }

    for (finding, causes) in &report.findings {
        writeln!(stdout(), "  {}", show::printable(finding))?;
        for cause in causes.iter().take(MAX_CAUSES) {
            writeln!(stdout(), "    {}", show::printable(cause))?;
        }
        if causes.len() > MAX_CAUSES {
            writeln!(stdout(), "    and after {} more faults", causes.len() - MAX_CAUSES)?;
        }
    }
    Ok(())
}
