//! `orlop plugin test --faults`: reports each scenario.

use super::results::{Results, Status, indented};
use super::{TestArgs, Verdict, show};
use anyhow::{Result, ensure};
use orlop_plugin::Compiled;
use orlop_plugin_tools::faults::{self, Report};
use orlop_plugin_tools::golden::Golden;
use orlop_plugin_tools::workbench::Workbench;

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

    let mut results = Results::new(args.output);
    for report in &reports {
        let status = if report.findings.is_empty() { Status::Passed } else { Status::Failed };
        results.add(&report.title, &format!(" ({} faults)", report.faults), status, details(report))?;
    }

    let faults: usize = reports.iter().map(|report| report.faults).sum();
    results.finish(&format!(", {faults} faults injected"))
}

fn details(report: &Report) -> Vec<String> {
    let mut lines: Vec<String> = report.notes.iter().map(|note| format!("note: {note}")).collect();

    for (finding, causes) in &report.findings {
        lines.push(finding.clone());
        lines.extend(indented(causes.iter().take(MAX_CAUSES)));
        if causes.len() > MAX_CAUSES {
            lines.push(format!("  and after {} more faults", causes.len() - MAX_CAUSES));
        }
    }
    indented(lines)
}
