//! Flags about the container runtime and registries.

use crate::directories::Layout;
use crate::driver::Driver;
use orlop_container::Registries;
use orlop_container::cni::CniConfig;
use orlop_container::image::registries::Mirror;
use std::path::PathBuf;

/// See the module.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct RuntimeArgs {
    /// `runc`, or the socket of containerd or CRI-O as `unix:///PATH` [default: the one used last, else a socket that answers, else runc]
    #[arg(long, alias = "container-runtime-endpoint")]
    pub(crate) runtime: Option<Driver>,
    /// Leave the pod network to CNI plugins; the node is NotReady until one is configured
    #[arg(long)]
    pub(crate) cni: bool,
    /// With runc and --cni: directory of network configurations [default: /etc/cni/net.d]
    #[arg(long, value_name = "DIR", requires = "cni")]
    pub(crate) cni_conf_dir: Option<PathBuf>,
    /// With runc and --cni: directories of plugins, separated by commas [default: /opt/cni/bin,/usr/lib/cni]
    #[arg(long, value_name = "DIR", value_delimiter = ',', requires = "cni")]
    pub(crate) cni_bin_dir: Vec<PathBuf>,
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

impl RuntimeArgs {
    /// Where the embedded runtime finds CNI's files.
    pub(crate) fn cni_config(&self, layout: &Layout) -> std::io::Result<CniConfig> {
        let defaults = ["/opt/cni/bin", "/usr/lib/cni"].map(PathBuf::from);
        let bin_dirs = if self.cni_bin_dir.is_empty() { &defaults[..] } else { &self.cni_bin_dir };
        Ok(CniConfig {
            conf_dir: self.cni_conf_dir.clone().unwrap_or_else(|| "/etc/cni/net.d".into()),
            bin_dirs: bin_dirs.iter().map(std::path::absolute).collect::<Result<_, _>>()?,
            state_dir: layout.cni(),
        })
    }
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
