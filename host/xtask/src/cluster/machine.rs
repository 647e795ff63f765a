//! Simulated hosts: network namespaces that are connected to each other and to this host by a bridge.
//!
//! They share everything but the network with this host. This host's network gets only the bridge, and one rule that
//! lets their pods reach external networks.

use crate::shell::{output, run};
use anyhow::{Context, Result};
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

const BRIDGE: &str = "orlop-up";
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

/// Creates the bridge if it does not exist. Settings to restore later are saved in `directory`.
pub(super) fn connect(directory: &Path) -> Result<()> {
    if Path::new("/sys/class/net").join(BRIDGE).exists() {
        return Ok(());
    }
    ip(&["link", "add", BRIDGE, "type", "bridge"])?;
    ip(&["address", "add", &format!("{GATEWAY}/24"), "dev", BRIDGE])?;
    ip(&["link", "set", BRIDGE, "up"])?;
    let forwarding = fs::read_to_string(FORWARDING)?;
    fs::write(directory.join("ip_forward"), &forwarding)?;
    fs::write(FORWARDING, "1\n").with_context(|| format!("cannot write {FORWARDING}"))?;
    run(&mut masquerade("-A"))
}

/// Undoes [`connect`].
pub(super) fn disconnect(directory: &Path) -> Result<()> {
    if !Path::new("/sys/class/net").join(BRIDGE).exists() {
        return Ok(());
    }
    if output(&mut masquerade("-C")).is_ok() {
        run(&mut masquerade("-D"))?;
    }
    if let Ok(forwarding) = fs::read_to_string(directory.join("ip_forward")) {
        fs::write(FORWARDING, forwarding)?;
    }
    ip(&["link", "delete", BRIDGE])
}

fn masquerade(action: &str) -> Command {
    let mut command = Command::new("iptables");
    command.args([
        "-w",
        "-t",
        "nat",
        action,
        "POSTROUTING",
        "-s",
        SUBNET,
        "!",
        "-o",
        BRIDGE,
        "-j",
        "MASQUERADE",
    ]);
    command
}

fn ip(args: &[&str]) -> Result<()> {
    output(Command::new("ip").args(args)).map(drop)
}
