//! Flags about the container runtime and registries.

use crate::driver::Driver;
use crate::folders::Layout;
use orlop_container::Registries;
use orlop_container::image::registries::Mirror;
use std::path::PathBuf;

/// See the module.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct RuntimeArgs {
    /// `runc`, or the socket of containerd or CRI-O as `unix:///PATH` [default: the one used last, else a socket that answers, else runc]
    #[arg(long, alias = "container-runtime-endpoint")]
    pub(crate) runtime: Option<Driver>,
    /// With a socket: leave the pod network to CNI plugins, also before any is installed
    #[arg(long)]
    pub(crate) cni: bool,
    /// With runc: another program with its command line, for RuntimeClasses that name this handler
    #[arg(long, value_name = "NAME=PROGRAM", value_parser = handler)]
    pub(crate) runtime_handler: Vec<(String, PathBuf)>,
    /// With runc: ask there first for the images of a registry, or of any with `*`
    #[arg(long, value_name = "REGISTRY=URL")]
    pub(crate) registry_mirror: Vec<Mirror>,
    /// With runc: speak plain HTTP to this registry
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) insecure_registry: Vec<String>,
}

fn handler(text: &str) -> Result<(String, PathBuf), String> {
    let (name, program) = text.split_once('=').ok_or("write it as crun=/usr/bin/crun")?;
    Ok((name.to_owned(), std::fs::canonicalize(program).map_err(|e| format!("{program}: {e}"))?))
}

/// Where the machine has CAs and credentials: in the data folder, and where Docker, Podman and the kubelet keep them.
pub(crate) fn registries(layout: &Layout) -> Registries {
    let mut all = Registries::of_machine();
    all.certificates.insert(0, layout.data().join("certs.d"));
    all.credentials.splice(..0, [layout.data().join("config.json"), "/var/lib/kubelet/config.json".into()]);
    all
}
