//! Reads the filter tables and the routes of this host.

use super::chains::{Family, Table};
use super::flows::{BRIDGE, OWN_PORTS_CHAIN};
use super::{iptables, nftables};
use orlop_preflight::which;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;

/// The chain in which the node drops VXLAN packets from hosts that have not joined yet. It follows the cluster by itself.
const VXLAN_CHAIN: &str = "ORLOP-VXLAN";

/// Why the firewall's rules could not be read. The operator acts.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The command is not installed or did not start.
    #[error("cannot run `{command}`")]
    Start {
        /// The command line.
        command: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The command failed, as it does without root.
    #[error("`{command}` failed: {message}")]
    Failed {
        /// The command line.
        command: String,
        /// Its standard error output.
        message: String,
    },
    /// nft printed something other than JSON.
    #[error("the output of nft is invalid JSON")]
    Invalid(#[source] serde_json::Error),
}

pub(super) struct Firewall {
    pub(super) tables: Vec<Table>,
    /// The contents of `/proc/net/route`.
    pub(super) routes: String,
}

impl Firewall {
    pub(super) fn read() -> Result<Self, ReadError> {
        let mut tables = iptables_tables()?;
        tables.extend(nftables_tables()?);
        Ok(Self { tables, routes: kernel_file("route") })
    }

    /// Returns the tables that Orlop writes to, one for each family.
    pub(super) fn shared_tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| table.is_shared_with_orlop)
    }

    pub(super) fn has_own_rules(&self) -> bool {
        self.shared_tables().any(|table| table.chains.contains_key(OWN_PORTS_CHAIN))
    }

    /// Returns the interface that leads to an address. Without one, it is that of the widest route outside the cluster.
    pub(super) fn uplink(&self, to: Option<IpAddr>) -> Option<String> {
        let word = |hex: &str| u32::from_str_radix(hex, 16).ok().map(u32::from_be);
        let routes =
            self.routes.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
                [interface, network, _, _, _, _, _, mask, ..] => {
                    Some((interface, word(network)?, word(mask)?))
                }
                _ => None,
            });

        let route = match to {
            Some(IpAddr::V4(to)) => routes
                .filter(|(_, network, mask)| Ipv4Addr::to_bits(to) & mask == *network)
                .max_by_key(|(.., mask)| *mask),
            _ => routes.filter(|(interface, ..)| !is_of_pods(interface)).min_by_key(|(.., mask)| *mask),
        };
        route.map(|(interface, ..)| interface.to_owned())
    }
}

fn is_of_pods(interface: &str) -> bool {
    interface == BRIDGE || interface.starts_with("orlop-")
}

/// Returns a file of this thread's network namespace. It is missing while its kernel module is not loaded.
fn kernel_file(name: &str) -> String {
    std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default()
}

fn output(program: &str, arguments: &[&str]) -> Result<String, ReadError> {
    let command = format!("{program} {}", arguments.join(" "));
    match Command::new(which(program).unwrap_or_else(|| program.into())).args(arguments).output() {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(output) => Err(ReadError::Failed {
            command,
            message: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        }),
        Err(source) => Err(ReadError::Start { command, source }),
    }
}

/// Reads the table `filter` of both backends. A packet must pass both, and Orlop writes to that of `iptables`.
fn iptables_tables() -> Result<Vec<Table>, ReadError> {
    if which("iptables").is_none() {
        return Ok(Vec::new());
    }
    let default_backend =
        if output("iptables", &["--version"])?.contains("nf_tables") { "nft" } else { "legacy" };

    let mut tables = Vec::new();
    for (family, prefix) in [(Family::V4, "ip"), (Family::V6, "ip6")] {
        for backend in ["nft", "legacy"] {
            let is_default = backend == default_backend;
            let program =
                if is_default { format!("{prefix}tables") } else { format!("{prefix}tables-{backend}") };
            let save = format!("{program}-save");

            let exists = match backend {
                "nft" => which(&save).is_some(),
                // Listing a legacy table would create it.
                _ => kernel_file(&format!("{prefix}_tables_names")).lines().any(|name| name == "filter"),
            };
            if exists {
                let mut table = iptables::parse(&program, family, &output(&save, &["-t", "filter"])?);
                table.chains.remove(VXLAN_CHAIN);
                tables.push(Table { is_shared_with_orlop: is_default, ..table });
            }
        }
    }
    Ok(tables)
}

fn nftables_tables() -> Result<Vec<Table>, ReadError> {
    if which("nft").is_none() {
        return Ok(Vec::new());
    }
    let list = |what: &[&str]| -> Result<nftables::Listing, ReadError> {
        serde_json::from_str(&output("nft", &[&["--json", "list"], what].concat())?)
            .map_err(ReadError::Invalid)
    };

    let mut tables = Vec::new();
    for (family, name) in nftables::filtering_tables(&list(&["chains"])?) {
        tables.extend(nftables::parse(&list(&["table", family, name])?));
    }
    Ok(tables)
}
