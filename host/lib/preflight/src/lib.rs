//! Finds missing prerequisites of a host and names them for its package manager. The crate has no dependencies, because
//! it runs before anything else is compiled.
#![forbid(unsafe_code)]

mod check;
mod firewall;
pub mod host;
mod mounts;
pub mod storage;

pub use check::{Check, Outcome};
pub use mounts::Mount;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Packages whose names differ from Debian's.
type Names = &'static [(&'static str, &'static str)];

/// Each package manager with its install arguments and its package names.
const MANAGERS: [(&str, &str, Names); 6] = [
    ("apt-get", "install", &[]),
    ("dnf", "install", &[("nfs-common", "nfs-utils"), ("iptables", "iptables-nft"), ("runc", "crun")]),
    ("yum", "install", &[("nfs-common", "nfs-utils")]),
    ("zypper", "install", &[("nfs-common", "nfs-client"), ("apparmor", "apparmor-parser")]),
    ("pacman", "-S", &[("nfs-common", "nfs-utils"), ("kubernetes-client", "kubectl")]),
    ("apk", "add", &[("nfs-common", "nfs-utils"), ("kubernetes-client", "kubectl")]),
];

/// The target that plugins are built for.
pub const WASM: &str = "wasm32-unknown-unknown";

fn path() -> Vec<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect()
}

/// Returns whether this process can run a binary by its name.
#[must_use]
pub fn is_on_path(name: &str) -> bool {
    path().iter().any(|directory| directory.join(name).is_file())
}

/// Finds a binary on the `PATH` or in the directories that root's `PATH` would contain.
#[must_use]
pub fn which(name: &str) -> Option<PathBuf> {
    let usual = ["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin"].map(PathBuf::from);
    path().iter().chain(&usual).map(|directory| directory.join(name)).find(|file| file.is_file())
}

/// Returns the command that installs `packages` on this host. The packages are given by their Debian names.
#[must_use]
pub fn install(packages: &[&str]) -> String {
    install_with(packages, |manager| which(manager).is_some())
}

fn install_with(packages: &[&str], is_there: impl Fn(&str) -> bool) -> String {
    let (manager, verb, names) = MANAGERS.into_iter().find(|(manager, ..)| is_there(manager)).unwrap_or((
        "install",
        "the packages for",
        &[],
    ));
    let mut own: Vec<&str> = packages
        .iter()
        .map(|package| names.iter().find(|(of, _)| of == package).map_or(*package, |(_, own)| own))
        .collect();
    own.dedup();
    format!("{manager} {verb} {}", own.join(" "))
}

/// Returns whether the Rust target for plugins is installed.
#[must_use]
pub fn has_wasm_target() -> bool {
    let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let said = rustc.args(["--print", "target-libdir", "--target", WASM]).output();
    said.is_ok_and(|out| Path::new(String::from_utf8_lossy(&out.stdout).trim()).is_dir())
}

/// For build scripts: fails a release build early and lists all missing prerequisites.
pub fn check_build() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        if !is_on_path("make") {
            println!("cargo::error=make is missing: {}", install(&["make"]));
        }
        if !has_wasm_target() {
            println!("cargo::error=the Rust target for plugins is not installed: rustup target add {WASM}");
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_package_manager_gets_its_own_command() {
        let with =
            |manager| super::install_with(&["iptables", "iptables", "nfs-common"], |name| name == manager);
        assert_eq!(with("apt-get"), "apt-get install iptables nfs-common");
        assert_eq!(with("dnf"), "dnf install iptables-nft nfs-utils");
        assert_eq!(with("other"), "install the packages for iptables nfs-common");
    }
}
