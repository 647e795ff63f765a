//! Builds `status.endpoints` from the reports of all masters.
//!
//! An endpoint's problem is not a failure of the plugin, so it changes neither its state nor its revision.

use super::lifecycle::{Context, Lifecycle};
use super::report::PluginReport;
use crate::endpoints::Endpoints;
use orlop_plugin_api::EndpointProblem;
use orlop_plugin_set::ActivePlugin;
use std::sync::Arc;

/// The number of problems that a message describes.
const MAX_DESCRIBED: usize = 3;

/// A former leader sends no more requests for a controller, so it would never see a recovery.
pub(super) fn own_problems(endpoints: &Endpoints, life: &Lifecycle, leads: bool) -> Vec<EndpointProblem> {
    let called = life.running().next().filter(|_| leads || life.is_called_on_followers());
    called.map(|plugin| endpoints.problems(&plugin.object)).unwrap_or_default()
}

pub(super) fn note(endpoints: &Endpoints, life: &Lifecycle, status: &mut PluginReport, cx: &Context<'_>) {
    let Some(gateway) = endpoints.gateway() else { return };

    let missing = |plugin: &Arc<ActivePlugin>| {
        Some(gateway.missing_grants(&plugin.object, plugin.manifest().queries.as_ref()?))
    };
    let mut problems: Vec<_> = life.running().filter_map(missing).flatten().collect();
    problems.sort_by(|a, b| a.name.cmp(&b.name));
    problems.dedup();

    let peers = cx.peers(life.observed());
    let live = peers.iter().filter(|peer| peer.is_live).filter_map(|peer| peer.report);
    for report in std::iter::once(&status.own).chain(live) {
        let with_master =
            |problem: &EndpointProblem| EndpointProblem { master: report.name.clone(), ..problem.clone() };
        problems.extend(report.endpoints.iter().map(with_master));
    }

    if !problems.is_empty() {
        status.message = format!("{}; {}", status.message, describe(&problems));
    }
    status.findings.endpoints = problems;
}

pub(super) fn describe(problems: &[EndpointProblem]) -> String {
    let describe_one = |EndpointProblem { name, message, master, .. }: &EndpointProblem| match master.as_str()
    {
        "" => format!("endpoint {name}: {message}"),
        _ => format!("endpoint {name} on master {master}: {message}"),
    };

    let mut parts: Vec<_> = problems.iter().take(MAX_DESCRIBED).map(describe_one).collect();
    if problems.len() > MAX_DESCRIBED {
        parts.push(format!("{} more in status.endpoints", problems.len() - MAX_DESCRIBED));
    }
    parts.join("; ")
}
