//! The flags for the container runtime and registries.

use crate::directories::Layout;
use crate::driver::Driver;
use anyhow::ensure;
use orlop_container::Registries;
use orlop_container::cni::CniConfig;
use orlop_container::image::registries::Mirror;
use std::path::PathBuf;

/// The flags for the container runtime.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct RuntimeArgs {
    /// Container runtime: `runc`, `crun`, or the CRI socket of containerd or CRI-O as `unix:///PATH` [default: the
    /// runtime used last, or else a responding socket, or else runc, or else crun]
    #[arg(long)]
    pub(crate) runtime: Option<Driver>,
    /// Use CNI plugins instead of the built-in pod network; the node is NotReady until one is configured
    #[arg(long)]
    pub(crate) cni: bool,
    /// Directory of CNI network configurations, with runc and --cni [default: /etc/cni/net.d]
    #[arg(long, value_name = "DIR", requires = "cni")]
    pub(crate) cni_conf_dir: Option<PathBuf>,
    /// Comma-separated directories of CNI plugin binaries, with runc and --cni [default: /opt/cni/bin,/usr/lib/cni]
    #[arg(long, value_name = "DIR", value_delimiter = ',', requires = "cni")]
    pub(crate) cni_bin_dir: Vec<PathBuf>,
    /// runc-compatible binary for RuntimeClasses with this handler, such as `crun=/usr/bin/crun`; runc only, may be
    /// repeated
    #[arg(long, value_name = "NAME=BINARY", value_parser = handler)]
    pub(crate) runtime_handler: Vec<(String, PathBuf)>,
    /// Comma-separated directories of CDI specifications, of which later ones take precedence; runc only [default:
    /// /etc/cdi,/var/run/cdi]
    #[arg(long, value_name = "DIR", value_delimiter = ',')]
    pub(crate) cdi_spec_dirs: Vec<PathBuf>,
    /// Mirror to try first for a registry, or for all registries with `*`; runc only, may be repeated
    #[arg(long, value_name = "REGISTRY=URL")]
    pub(crate) registry_mirror: Vec<Mirror>,
    /// Comma-separated registries to access over plain HTTP; runc only
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = registry)]
    pub(crate) insecure_registry: Vec<String>,
}

impl RuntimeArgs {
    /// Fails if `driver` would ignore one of the flags.
    pub(crate) fn ensure_supported_by(&self, driver: &Driver) -> anyhow::Result<()> {
        if !driver.is_remote() {
            return Ok(());
        }

        ensure!(
            self.cni_conf_dir.is_none() && self.cni_bin_dir.is_empty(),
            "{driver} sets the CNI directories in its own configuration: remove --cni-conf-dir and --cni-bin-dir"
        );
        ensure!(
            self.cdi_spec_dirs.is_empty(),
            "{driver} sets the CDI directories in its own configuration: remove --cdi-spec-dirs"
        );
        ensure!(
            self.runtime_handler.is_empty()
                && self.registry_mirror.is_empty()
                && self.insecure_registry.is_empty(),
            "{driver} sets handlers, mirrors and insecure registries in its own configuration: move them there, or pass --runtime runc"
        );
        Ok(())
    }

    /// Returns the CNI settings of the embedded runtime.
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

/// The value is compared with the registry in an image's name, which a URL, a CIDR or a pattern never equals.
fn registry(text: &str) -> Result<String, &'static str> {
    if text.contains(['/', '*']) {
        return Err("expected HOST or HOST:PORT as in an image name, without a scheme, path or wildcard");
    }
    Ok(text.to_owned())
}

fn handler(text: &str) -> Result<(String, PathBuf), String> {
    let (name, program) = text.split_once('=').ok_or("expected NAME=BINARY, such as crun=/usr/bin/crun")?;
    Ok((name.to_owned(), std::fs::canonicalize(program).map_err(|e| format!("{program}: {e}"))?))
}

/// Returns the locations of registry CAs and credentials: the data directory, and those of Docker, Podman and the
/// kubelet.
pub fn registries(layout: &Layout) -> Registries {
    let mut all = Registries::from_host();
    all.certificates.insert(0, layout.data().join("certs.d"));
    all.credentials.splice(..0, [layout.data().join("config.json"), "/var/lib/kubelet/config.json".into()]);
    all
}
