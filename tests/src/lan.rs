//! Hosts on one link: network namespaces connected by a switch, which is also a namespace. A host can be unplugged.

use crate::netns::{free_subnet, ip};
use anyhow::Result;
use nix::fcntl::Flock;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A link and its hosts; removed when dropped.
pub struct Lan {
    subnet: u8,
    hosts: u8,
    // Reserves the subnet against other test processes.
    _lock: Flock<File>,
}

impl Lan {
    /// A link with hosts numbered from 0.
    ///
    /// # Errors
    /// If the kernel rejects the setup, or all subnets are taken.
    pub fn new(hosts: u8) -> Result<Self> {
        let (subnet, lock) = free_subnet()?;
        let lan = Self { subnet, hosts, _lock: lock };
        lan.remove();
        let switch = lan.switch();
        ip(&["netns", "add", &switch])?;
        ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", "switch", "up"])?;
        for host in 0..hosts {
            let (name, port) = (lan.name(host), format!("port{host}"));
            ip(&["netns", "add", &name])?;
            ip(&[
                "-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &name,
            ])?;
            ip(&["-n", &switch, "link", "set", &port, "master", "switch", "up"])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
            ip(&["-n", &name, "address", "add", &format!("{}/24", lan.address(host)), "dev", "eth0"])?;
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
            // The default route points to a router that does not exist.
            ip(&[
                "-n",
                &name,
                "route",
                "add",
                "default",
                "via",
                &Ipv4Addr::new(10, 213, subnet, 254).to_string(),
            ])?;
        }
        Ok(lan)
    }

    /// The address of a host.
    #[must_use]
    pub fn address(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 213, self.subnet, 10 + host)
    }

    /// The file of a host's network namespace.
    #[must_use]
    pub fn netns(&self, host: u8) -> PathBuf {
        Path::new("/run/netns").join(self.name(host))
    }

    /// A command that runs on a host, with our own mounts and cgroups.
    #[must_use]
    pub fn command(&self, host: u8, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.name(host))).arg("--").arg(program);
        command
    }

    /// Disconnects a host from the link, or reconnects it.
    ///
    /// # Errors
    /// Fails if the kernel rejects the change.
    pub fn plug(&self, host: u8, there: bool) -> Result<()> {
        let state = if there { "up" } else { "down" };
        ip(&["-n", &self.switch(), "link", "set", &format!("port{host}"), state])
    }

    fn name(&self, host: u8) -> String {
        format!("orlop-test-{}-{host}", self.subnet)
    }

    fn switch(&self) -> String {
        format!("orlop-test-{}-switch", self.subnet)
    }

    fn remove(&self) {
        // Errors are ignored. Anything that remains is detected when the name is next used.
        for host in 0..self.hosts {
            let _ = ip(&["netns", "delete", &self.name(host)]);
        }
        let _ = ip(&["netns", "delete", &self.switch()]);
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        self.remove();
    }
}
