//! What a node needs of its machine.

use crate::cli::NodeArgs;
use crate::driver::Driver;
use anyhow::{Result, bail};
use orlop_doctor::Code;
use orlop_preflight::{install, is_on_path};

/// The programs without which there are no containers or Services, each with Debian's name of its package.
pub(crate) fn programs(runtime: Option<&Driver>) -> Vec<(&'static str, &'static str)> {
    // A runtime behind a socket brings its own runc.
    let is_remote = runtime.map_or_else(Driver::has_socket, |said| *said != Driver::Runc);
    let runc = (!is_remote).then_some(("runc", "runc"));
    runc.into_iter().chain([("iptables-restore", "iptables"), ("iptables-save", "iptables")]).collect()
}

/// Fails with what to do, before anything is begun.
pub(crate) fn check(node: &NodeArgs) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!("a node makes containers and networks, which takes root: run it with sudo");
    }
    let missing =
        programs(node.runtime.runtime.as_ref()).into_iter().filter(|(program, _)| !is_on_path(program));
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
