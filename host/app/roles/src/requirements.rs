//! The host requirements of a node.

use crate::driver::Driver;
use crate::flags::NodeArgs;
use anyhow::{Result, bail};
use orlop_doctor::Code;
use orlop_kubeconfig::dev_cluster::HINT;
use orlop_network::Mode;
use orlop_preflight::{install, is_on_path, which};

/// Returns whether a node would use a CRI runtime instead of the embedded one.
pub fn is_remote(runtime: Option<&Driver>) -> bool {
    runtime.map_or_else(Driver::has_socket, Driver::is_remote)
}

/// Returns the binaries that containers and Services need, each with its Debian package.
pub fn programs(runtime: Option<&Driver>) -> Vec<(&'static str, &'static str)> {
    let uses_crun = runtime == Some(&Driver::Crun) || (which("runc").is_none() && which("crun").is_some());
    let name = if uses_crun { "crun" } else { "runc" };

    // A runtime behind a socket brings its own OCI runtime.
    let runc = (!is_remote(runtime)).then_some((name, name));
    runc.into_iter().chain([("iptables-restore", "iptables"), ("iptables-save", "iptables")]).collect()
}

/// Checks the requirements before anything is started. The error says how to fix them.
pub(crate) fn check(node: &NodeArgs) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!("a node needs root to create containers and networks: run it with sudo. {HINT}");
    }
    require(programs(node.runtime.runtime.as_ref()))
}

/// Checks what the cluster's pod network needs, which a node knows only once it has joined.
pub(crate) fn check_network(mode: Mode) -> Result<()> {
    require((mode == Mode::WireGuard).then_some(("wg", "wireguard-tools")))
}

fn require(programs: impl IntoIterator<Item = (&'static str, &'static str)>) -> Result<()> {
    let missing = programs.into_iter().filter(|(program, _)| !is_on_path(program));
    let (programs, packages): (Vec<_>, Vec<_>) = missing.unzip();
    if !programs.is_empty() {
        bail!(Code::ProgramMissing.error(format!(
            "{} not found on the PATH; install what is missing: {}",
            programs.join(", "),
            install(&packages)
        )));
    }
    Ok(())
}
