//! Finds the chains of the host's firewall that drop traffic which the node needs, and the rules that would admit it.
//!
//! It sends no packet and changes nothing. It follows a sample packet of each flow through every filter
//! chain, and reports a chain only if no path through it accepts the packet, whatever an unknown match decides.

mod chains;
mod flows;
mod host;
mod iptables;
mod nftables;
mod peers;
mod remedy;
#[cfg(test)]
mod tests;

pub use host::ReadError;
pub(crate) use peers::known_peers;

use crate::notes::Run;
use crate::{Finding, HERE, Report, Severity};
use chains::Table;
use flows::Flow;
use host::Firewall;
use orlop_apimachinery::ErrorChain;
use peers::Peer;

/// A chain that drops traffic.
#[derive(Debug)]
pub struct Blockage {
    /// Names the chain and the traffic.
    pub cause: String,
    /// The commands that admit the traffic.
    pub remedy: String,
    /// Whether the node cannot work without the traffic.
    is_essential: bool,
}

/// What the firewall drops on a host whose other nodes are unknown, and where Orlop may not have run yet.
#[derive(Debug)]
pub struct Blockages {
    /// The chains that drop traffic of pods.
    pub pods: Vec<Blockage>,
    /// The chains that close a port to every other node.
    pub nodes: Vec<Blockage>,
}

/// Checks the firewall for the node of `run`, or else for a node with the default settings.
///
/// # Errors
/// If the rules cannot be read, for example without root.
pub fn check(run: Option<Run>, is_master: bool) -> Result<Blockages, ReadError> {
    let firewall = Firewall::read()?;
    // A master that has run may be the only one. The doctor knows whether it is.
    let any_node = Peer { address: None, is_master: run.as_ref().is_none_or(|run| run.api.is_none()) };
    let run = run.unwrap_or_else(|| flows::default_run(is_master));

    let pods = if firewall.has_own_rules() {
        blockages(firewall.tables.iter(), &flows::of_pods(&firewall, &run))
    } else {
        // Orlop is going to open the table that it writes to.
        let foreign = firewall.tables.iter().filter(|table| !table.is_shared_with_orlop);
        blockages(foreign, &flows::of_future_pods(&firewall, &run))
    };

    let nodes = blockages(firewall.tables.iter(), &flows::of_nodes(&firewall, &run, &[any_node]));
    Ok(Blockages { pods, nodes })
}

/// Checks the firewall of a running node.
pub(crate) fn examine(run: &Run, peers: &[Peer], report: &mut Report) {
    let firewall = match Firewall::read() {
        Ok(firewall) if firewall.has_own_rules() => firewall,
        Ok(_) => {
            return report
                .not_examined
                .push("the host firewall, until the node has written its rules".to_owned());
        }
        Err(error) => return report.not_examined.push(format!("the host firewall: {}", ErrorChain(&error))),
    };

    let mut flows = flows::of_pods(&firewall, run);
    flows.extend(flows::of_nodes(&firewall, run, peers));
    flows.extend(flows::of_clients(&firewall, run));

    for blockage in blockages(firewall.tables.iter(), &flows) {
        let severity = if blockage.is_essential { Severity::Error } else { Severity::Warning };
        // `Report::add` would truncate the commands.
        report.findings.push(Finding {
            severity,
            code: "firewall-blocks".to_owned(),
            subject: HERE.to_owned(),
            cause: blockage.cause,
            remedy: blockage.remedy,
            machines: Vec::new(),
        });
    }
    report.mark_examined("the host firewall");
}

fn blockages<'a>(tables: impl Iterator<Item = &'a Table>, flows: &[Flow]) -> Vec<Blockage> {
    let mut found = Vec::new();
    for table in tables {
        for base in &table.base_chains {
            let is_dropped = |flow: &&Flow| table.drops(base, &flow.packet) && remedy::exists(table, flow);
            let dropped: Vec<&Flow> = flows.iter().filter(is_dropped).collect();
            if dropped.is_empty() {
                continue;
            }

            found.push(Blockage {
                cause: remedy::cause(table, base, &dropped),
                remedy: remedy::commands(table, base, &dropped),
                is_essential: dropped.iter().any(|flow| flow.is_essential),
            });
        }
    }
    found
}
