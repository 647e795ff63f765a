//! The Debian package on booted hosts, with what the other tests' host may lack: systemd, cgroup v2, AppArmor, nftables
//! and NFS.

mod server;
mod vm;
mod workers;
