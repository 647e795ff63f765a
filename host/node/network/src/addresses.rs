//! IP address management for pods. Each allocated address has a small lease file, so allocations survive a crash at any
//! moment.
//!
//! The file is created before the pod's interface and removed after it. A file without an interface is therefore a free
//! address.

use crate::cidr::PodAddresses;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// The file beside the leases in which release 0.4 looks for the podCIDR.
pub const POD_CIDR_FILE: &str = "network.json";

/// `TCP`, `UDP` or `SCTP`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    /// TCP
    Tcp,
    /// UDP
    Udp,
    /// SCTP
    Sctp,
}

impl Protocol {
    /// Returns the name that iptables uses.
    #[must_use]
    pub const fn lower(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// A host port that is forwarded to a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostPort {
    /// Protocol of both ports.
    pub protocol: Protocol,
    /// `None` listens on every address of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<Ipv4Addr>,
    /// The port on the host.
    pub host_port: u16,
    /// The port in the pod.
    pub container_port: u16,
}

impl HostPort {
    /// Returns the host address that the port is bound to, or `None` for all addresses.
    pub(crate) fn address(&self) -> Option<Ipv4Addr> {
        self.host_ip.filter(|ip| !ip.is_unspecified())
    }
}

/// The contents of a lease file, format 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Lease {
    version: u32,
    pub(crate) pod: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) host_ports: Vec<HostPort>,
}

/// All leases.
#[derive(Debug)]
pub(crate) struct Addresses {
    directory: PathBuf,
    cidr: Ipv4Net,
    leases: BTreeMap<Ipv4Addr, Lease>,
    by_pod: BTreeMap<String, Ipv4Addr>,
    next: u32,
}

impl Addresses {
    /// Loads the leases in `directory`, which is created if it is missing. New addresses come from `cidr`, and leases
    /// in the `former` CIDRs are kept. All other files are removed, because the directory must contain only leases.
    pub(crate) fn load(directory: &Path, cidr: Ipv4Net, former: &[Ipv4Net]) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let mut leases = BTreeMap::new();
        let mut by_pod = BTreeMap::new();
        for file in fs::read_dir(directory)? {
            let file = file?;
            if file.file_name() == POD_CIDR_FILE {
                continue;
            }
            let read = || {
                let address: Ipv4Addr = file.file_name().to_str()?.parse().ok()?;
                std::iter::once(&cidr).chain(former).find_map(|range| range.pod_index(address))?;
                let lease: Lease = serde_json::from_slice(&fs::read(file.path()).ok()?).ok()?;
                (lease.version == 1 && !by_pod.contains_key(&lease.pod)).then_some((address, lease))
            };
            match read() {
                Some((address, lease)) => {
                    by_pod.insert(lease.pod.clone(), address);
                    leases.insert(address, lease);
                }
                None => {
                    tracing::warn!(file = %file.path().display(), "removing a file that is not a lease of this network");
                    if let Err(error) = fs::remove_file(file.path()) {
                        tracing::warn!(file = %file.path().display(), %error, "failed to remove the file");
                    }
                }
            }
        }
        // Continue after the highest address in use, so that released addresses are not reused immediately.
        let next = leases.keys().rev().find_map(|a| cidr.pod_index(*a)).map_or(0, |n| n + 1);
        Ok(Self { directory: directory.to_owned(), cidr, leases, by_pod, next })
    }

    /// Returns the CIDR from which new addresses are allocated.
    pub(crate) const fn cidr(&self) -> Ipv4Net {
        self.cidr
    }

    /// Allocates new addresses from another CIDR. Existing pods keep theirs.
    pub(crate) fn move_to(&mut self, cidr: Ipv4Net) {
        self.cidr = cidr;
        self.next = self.leases.keys().rev().find_map(|a| cidr.pod_index(*a)).map_or(0, |n| n + 1);
    }

    /// Returns the pods whose addresses are outside the current CIDR.
    pub(crate) fn moved(&self) -> impl Iterator<Item = (Ipv4Addr, &str)> {
        self.iter()
            .filter(|(a, _)| self.cidr.pod_index(*a).is_none())
            .map(|(a, lease)| (a, lease.pod.as_str()))
    }

    /// Returns a pod's lease.
    pub(crate) fn lease(&self, pod: &str) -> Option<&Lease> {
        self.leases.get(self.by_pod.get(pod)?)
    }

    pub(crate) fn of(&self, pod: &str) -> Option<Ipv4Addr> {
        self.by_pod.get(pod).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Ipv4Addr, &Lease)> {
        self.leases.iter().map(|(a, l)| (*a, l))
    }

    /// Returns the pod's address, and allocates one if needed. Returns `None` if all addresses are in use.
    pub(crate) fn take(&mut self, pod: &str) -> io::Result<Option<Ipv4Addr>> {
        if let Some(address) = self.of(pod) {
            return Ok(Some(address));
        }
        let free = (0..self.cidr.capacity())
            .map(|n| self.next.wrapping_add(n) % self.cidr.capacity())
            .find(|n| !self.leases.contains_key(&self.cidr.pod_address(*n)));
        let Some(n) = free else { return Ok(None) };
        let address = self.cidr.pod_address(n);
        let lease = Lease { version: 1, pod: pod.to_owned(), host_ports: Vec::new() };
        self.write(address, &lease)?;
        self.next = n + 1;
        self.by_pod.insert(pod.to_owned(), address);
        self.leases.insert(address, lease);
        Ok(Some(address))
    }

    /// Stores a pod's host ports. Returns `false` if the pod has no address.
    pub(crate) fn set_host_ports(&mut self, pod: &str, ports: Vec<HostPort>) -> io::Result<bool> {
        let Some(address) = self.of(pod) else { return Ok(false) };
        let lease = Lease { version: 1, pod: pod.to_owned(), host_ports: ports };
        self.write(address, &lease)?;
        self.leases.insert(address, lease);
        Ok(true)
    }

    /// Releases a pod's address and returns its lease, if it had one.
    pub(crate) fn release(&mut self, pod: &str) -> io::Result<Option<Lease>> {
        let Some(address) = self.of(pod) else { return Ok(None) };
        match fs::remove_file(self.directory.join(address.to_string())) {
            Ok(()) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(e),
        }
        self.by_pod.remove(pod);
        Ok(self.leases.remove(&address))
    }

    fn write(&self, address: Ipv4Addr, lease: &Lease) -> io::Result<()> {
        // Not synced: no pod's interface survives a power cut, and `load` removes a damaged lease.
        let path = self.directory.join(address.to_string());
        orlop_durable::write_unsynced(path, serde_json::to_vec(lease)?, orlop_durable::PUBLIC)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_survive_a_restart_and_are_reused() {
        let directory = tempfile::tempdir().unwrap();
        let cidr: Ipv4Net = "10.9.8.0/29".parse().unwrap();
        let mut a = Addresses::load(directory.path(), cidr, &[]).unwrap();
        let first = a.take("ns/a").unwrap().unwrap();
        assert_eq!(first, Ipv4Addr::new(10, 9, 8, 2));
        assert_eq!(a.take("ns/a").unwrap(), Some(first), "the same pod, the same address");
        let second = a.take("ns/b").unwrap().unwrap();
        a.release("ns/a").unwrap();
        a.release("ns/a").unwrap();
        assert_ne!(a.take("ns/c").unwrap(), Some(first), "a released address is not reused immediately");
        // Another process, after a crash in the middle of a write.
        fs::write(directory.path().join("10.9.8.6.new"), "{").unwrap();
        fs::write(directory.path().join("10.9.8.5"), "").unwrap();
        let ports =
            vec![HostPort { protocol: Protocol::Tcp, host_ip: None, host_port: 80, container_port: 8080 }];
        assert!(a.set_host_ports("ns/b", ports.clone()).unwrap());
        assert!(!a.set_host_ports("ns/x", vec![]).unwrap());
        let mut a = Addresses::load(directory.path(), cidr, &[]).unwrap();
        assert_eq!(a.of("ns/b"), Some(second));
        assert_eq!(a.iter().find(|(_, l)| l.pod == "ns/b").unwrap().1.host_ports, ports);
        let mut taken = vec![a.take("d").unwrap(), a.take("e").unwrap(), a.take("f").unwrap()];
        taken.sort();
        taken.dedup();
        assert_eq!(taken.len(), 3);
        assert_eq!(a.take("g").unwrap(), None, "all five are taken");
        a.release("e").unwrap();
        assert!(a.take("g").unwrap().is_some());
    }
    #[test]
    fn pods_keep_their_addresses_when_the_cidr_changes() {
        let directory = tempfile::tempdir().unwrap();
        let (old, new): (Ipv4Net, Ipv4Net) = ("10.9.9.0/29".parse().unwrap(), "10.9.8.0/29".parse().unwrap());
        let mut a = Addresses::load(directory.path(), old, &[]).unwrap();
        let first = a.take("a").unwrap().unwrap();
        a.move_to(new);
        assert_eq!(a.take("a").unwrap(), Some(first));
        assert_eq!(a.take("b").unwrap(), Some(new.pod_address(0)));
        assert_eq!(a.moved().collect::<Vec<_>>(), [(first, "a")]);
        let a = Addresses::load(directory.path(), new, &[old]).unwrap();
        assert_eq!((a.of("a"), a.of("b"), a.next), (Some(first), Some(new.pod_address(0)), 1));
        let a = Addresses::load(directory.path(), new, &[]).unwrap();
        assert_eq!(a.of("a"), None);
    }

    #[test]
    fn files_of_format_1_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let lease =
            r#"{"version":1,"pod":"a","hostPorts":[{"protocol":"TCP","hostPort":80,"containerPort":8080}]}"#;
        fs::write(directory.path().join("10.9.8.3"), lease).unwrap();
        fs::write(directory.path().join(POD_CIDR_FILE), "{}").unwrap();
        let cidr = "10.9.8.0/29".parse().unwrap();
        let addresses = Addresses::load(directory.path(), cidr, &[]).unwrap();
        assert!(directory.path().join(POD_CIDR_FILE).exists());
        assert_eq!(addresses.lease("a").unwrap().host_ports[0].container_port, 8080);
    }
}
