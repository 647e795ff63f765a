//! Simulated hosts: network namespaces that are connected to each other and to this host by a bridge.
//!
//! They share everything but the network with this host. This host's network gets only the bridge, and the rules that
//! let them reach each other and external networks.

use crate::shell::{output, run};
use anyhow::{Context, Result};
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

pub(super) const BRIDGE: &str = "orlop-up";
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 214, 0, 1);
const SUBNET: &str = "10.214.0.0/24";
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

/// A host's role in the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Master,
    Worker,
}

/// A simulated host, which may not exist yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Machine {
    pub(super) role: Role,
    /// Starts at 1.
    pub(super) number: u8,
}

impl Machine {
    /// The name of its node and its directory.
    pub(super) fn name(self) -> String {
        let role = if self.role == Role::Master { "master" } else { "worker" };
        format!("{role}-{}", self.number)
    }

    /// Parses the name of a host's directory.
    pub(super) fn named(name: &str) -> Option<Self> {
        let (role, number) = name.split_once('-')?;
        let role = match role {
            "master" => Role::Master,
            "worker" => Role::Worker,
            _ => return None,
        };
        Some(Self { role, number: number.parse().ok()? })
    }

    pub(super) fn address(self) -> Ipv4Addr {
        let first = if self.role == Role::Master { 10 } else { 100 };
        Ipv4Addr::new(10, 214, 0, first + self.number)
    }

    fn namespace(self) -> String {
        format!("{BRIDGE}-{}", self.name())
    }

    /// Creates its network namespace if that does not exist.
    pub(super) fn make(self) -> Result<()> {
        let name = self.namespace();
        if Path::new("/run/netns").join(&name).exists() {
            return Ok(());
        }
        // Device names are limited to 15 bytes.
        let role = if self.role == Role::Master { "m" } else { "w" };
        let link = format!("{BRIDGE}-{role}{}", self.number);
        ip(&["netns", "add", &name])?;
        ip(&["link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &name])?;
        ip(&["link", "set", &link, "master", BRIDGE, "up"])?;
        ip(&["-n", &name, "link", "set", "lo", "up"])?;
        ip(&["-n", &name, "address", "add", &format!("{}/24", self.address()), "dev", "eth0"])?;
        ip(&["-n", &name, "link", "set", "eth0", "up"])?;
        ip(&["-n", &name, "route", "add", "default", "via", &GATEWAY.to_string()])
    }

    /// Removes its network namespace.
    pub(super) fn remove(self) -> Result<()> {
        ip(&["netns", "delete", &self.namespace()])
    }

    /// Returns a command that runs on this host.
    pub(super) fn command(self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.namespace())).arg("--").arg(program);
        command
    }
}

/// Creates the bridge and its rules if they do not exist. Settings to restore later are saved in `directory`.
pub(super) fn connect(directory: &Path) -> Result<()> {
    if !has_bridge() {
        ip(&["link", "add", BRIDGE, "type", "bridge"])?;
        ip(&["address", "add", &format!("{GATEWAY}/24"), "dev", BRIDGE])?;
        ip(&["link", "set", BRIDGE, "up"])?;

        fs::write(directory.join("ip_forward"), fs::read_to_string(FORWARDING)?)?;
        fs::write(FORWARDING, "1\n").with_context(|| format!("cannot write {FORWARDING}"))?;
    }

    RULES.iter().filter(|rule| !rule.exists()).try_for_each(|rule| run(&mut rule.command("--insert")))
}

/// Undoes [`connect`].
pub(super) fn disconnect(directory: &Path) -> Result<()> {
    for rule in RULES.iter().filter(|rule| rule.exists()) {
        run(&mut rule.command("--delete"))?;
    }
    if !has_bridge() {
        return Ok(());
    }

    if let Ok(forwarding) = fs::read_to_string(directory.join("ip_forward")) {
        fs::write(FORWARDING, forwarding)?;
    }
    ip(&["link", "delete", BRIDGE])
}

fn has_bridge() -> bool {
    ip(&["link", "show", BRIDGE]).is_ok()
}

/// A rule in this host's iptables.
struct Rule {
    table: &'static str,
    chain: &'static str,
    specification: &'static [&'static str],
}

/// Docker sets the policy of `FORWARD` to `DROP`. With br_netfilter, that chain also sees what stays on the bridge.
const RULES: [Rule; 3] = [
    Rule { table: "filter", chain: "FORWARD", specification: &["-i", BRIDGE, "-j", "ACCEPT"] },
    Rule {
        table: "filter",
        chain: "FORWARD",
        specification: &["-o", BRIDGE, "-m", "conntrack", "--ctstate", "RELATED,ESTABLISHED", "-j", "ACCEPT"],
    },
    Rule {
        table: "nat",
        chain: "POSTROUTING",
        specification: &["-s", SUBNET, "!", "-o", BRIDGE, "-j", "MASQUERADE"],
    },
];

impl Rule {
    fn exists(&self) -> bool {
        output(&mut self.command("--check")).is_ok()
    }

    fn command(&self, action: &str) -> Command {
        let mut command = Command::new("iptables");
        command.args(["--wait", "--table", self.table, action, self.chain]).args(self.specification);
        command
    }
}

fn ip(args: &[&str]) -> Result<()> {
    output(Command::new("ip").args(args)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{in_namespaces, sh};

    #[test]
    fn the_bridge_passes_traffic_under_dockers_policy_and_leaves_no_rule() {
        in_namespaces(|| {
            sh("iptables -P FORWARD DROP
                ip netns add outside
                ip link add uplink type veth peer name eth0 netns outside
                ip address add 192.0.2.1/24 dev uplink; ip link set uplink up
                ip -n outside address add 192.0.2.2/24 dev eth0; ip -n outside link set eth0 up");
            let state = || sh(&format!("iptables -S; iptables -t nat -S; cat {FORWARDING}"));
            let before = state();

            let directory = Path::new("/run");
            let [master, worker] = [Role::Master, Role::Worker].map(|role| Machine { role, number: 1 });
            for machine in [master, worker] {
                connect(directory).unwrap();
                machine.make().unwrap();
            }
            for address in [&master.address().to_string(), "192.0.2.2"] {
                output(worker.command("busybox").args(["ping", "-c1", "-w20", address])).unwrap();
            }

            disconnect(directory).unwrap();
            assert_eq!(state(), before);
        });
    }
}
