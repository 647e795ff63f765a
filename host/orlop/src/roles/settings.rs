//! What was said on the command line about a node and its cluster, checked and completed.

use crate::address;
use crate::cli::NodeArgs;
use crate::folders::Layout;
use anyhow::{Context, Result, anyhow, bail};
use orlop_apiserver::ServiceNetwork;
use orlop_client::https::ServerAddress;
use orlop_network::{Cidr, Embedding, Mode};
use orlop_node::{ManifestUrl, NodeConfig, SysctlAllowlist};
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// What all nodes of a cluster have in common. Machines that join learn it from the masters and keep it in the data folder;
/// the first master has it from its command line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterSettings {
    /// Addresses of Services: of IPv4, and maybe of IPv6 after a comma.
    pub(super) service_cidr: String,
    /// Addresses of all pods, in the same way.
    pub(super) cluster_cidr: String,
    /// `vxlan`, `host-gw` or `none`.
    pub(super) network: String,
    /// What `--cluster-dns` said of the cluster, if anything.
    #[serde(default)]
    pub(super) cluster_dns: Option<String>,
    /// Domain of the cluster's names.
    #[serde(default)]
    pub(super) cluster_domain: Option<String>,
    /// The address that one living master holds.
    #[serde(default)]
    pub(super) virtual_ip: Option<Ipv4Addr>,
    /// Masters that a node may ask, as `https://HOST:PORT`; empty on masters.
    #[serde(default)]
    pub(super) masters: Vec<String>,
}

impl ClusterSettings {
    /// What an earlier start has learnt; `None` on a machine that never joined.
    ///
    /// # Errors
    /// Where the file cannot be used.
    pub(super) fn load(layout: &Layout) -> Result<Option<Self>> {
        let path = layout.cluster();
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).with_context(|| {
                format!("{} is damaged; remove it, and join the cluster again", path.display())
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Keeps them for the next start.
    ///
    /// # Errors
    /// Where the file cannot be written.
    pub(super) fn store(&self, layout: &Layout) -> Result<()> {
        let path = layout.cluster();
        let fresh = path.with_extension("new");
        let context = || format!("cannot write {}", path.display());
        fs::write(&fresh, serde_json::to_vec_pretty(self)?).with_context(context)?;
        fs::rename(&fresh, &path).with_context(context)
    }

    pub(super) fn services(&self) -> Result<ServiceNetwork> {
        ServiceNetwork::parse(families(&self.service_cidr).0)
            .filter(|range| range.first().is_ipv4())
            .ok_or_else(|| {
                anyhow!(
                    "--service-cidr `{}` is not a range for Services; one of IPv4 comes first",
                    self.service_cidr
                )
            })
    }

    pub(super) fn pods(&self) -> Result<Cidr> {
        families(&self.cluster_cidr)
            .0
            .parse()
            .map_err(|e| anyhow!("--cluster-cidr `{}`: {e}", self.cluster_cidr))
    }

    /// The prefix of pods and the range of Services, where the cluster has IPv6.
    pub(super) fn ipv6(&self) -> Result<Option<(Embedding, ServiceNetwork)>> {
        let (pods, services) = match (families(&self.cluster_cidr).1, families(&self.service_cidr).1) {
            (None, None) => return Ok(None),
            (Some(pods), Some(services)) if self.mode()? != Mode::HostGw => (pods, services),
            (Some(_), Some(_)) => bail!("--network host-gw does not route IPv6; choose vxlan"),
            _ => bail!("for dual stack, both --cluster-cidr and --service-cidr need a range of IPv6"),
        };
        let prefix = Embedding::within(pods)
            .with_context(|| format!("--cluster-cidr: `{pods}` must be of IPv6, and a /96 or larger"))?;
        let range = ServiceNetwork::parse(services).filter(|range| range.first().is_ipv6());
        Ok(Some((
            prefix,
            range.with_context(|| format!("--service-cidr: `{services}` is no range of IPv6"))?,
        )))
    }

    pub(super) fn mode(&self) -> Result<Mode> {
        self.network.parse().map_err(|e| anyhow!("--network `{}`: {e}", self.network))
    }

    pub(super) fn servers(&self) -> Vec<ServerAddress> {
        self.masters.iter().filter_map(|master| master.parse().ok()).collect()
    }
}

/// The range of IPv4, and that of IPv6.
pub(super) fn families(ranges: &str) -> (&str, Option<&str>) {
    ranges.split_once(',').map_or((ranges, None), |(v4, v6)| (v4, Some(v6)))
}

/// One node.
pub(super) struct NodeSettings {
    pub(super) args: NodeArgs,
    pub(super) name: String,
    pub(super) ip: IpAddr,
    pub(super) layout: Layout,
    pub(super) config: NodeConfig,
}

impl NodeSettings {
    pub(super) fn new(args: &NodeArgs) -> Result<Self> {
        let name = match &args.node_name {
            Some(name) => name.clone(),
            None => nix::unistd::gethostname()?.to_string_lossy().to_lowercase(),
        };
        let faults = orlop_apimachinery::names::dns1123_subdomain(&name);
        if let Some(fault) = faults.first() {
            bail!("`{name}` cannot be a node's name: {fault}; name it by --node-name");
        }
        let layout = Layout::new(&args.folders.data_dir)?;
        let ip = args.node_ip.unwrap_or_else(address::detect);
        Ok(Self { args: args.clone(), config: node_config(args, &name, ip, &layout)?, name, ip, layout })
    }
}

fn node_config(args: &NodeArgs, name: &str, ip: IpAddr, layout: &Layout) -> Result<NodeConfig> {
    let mut config = NodeConfig::new(name, ip, layout.node());
    config.log_rotation = args.disk.log_rotation();
    config.image_collection = args.disk.image_collection()?;
    config.resolv_conf = args.resolv_conf.clone().into();
    let manifests = args.manifests.clone().unwrap_or_else(|| layout.manifests());
    std::fs::create_dir_all(&manifests).with_context(|| format!("cannot create {}", manifests.display()))?;
    let volumes = args.local_path_dir.clone().unwrap_or_else(|| layout.data().join("volumes"));
    let made =
        DirBuilder::new().recursive(true).mode(0o700).create(&volumes).and_then(|()| volumes.canonicalize());
    config.local_path_dir = made.with_context(|| {
        format!("cannot use {} for volumes; choose a folder by --local-path-dir", volumes.display())
    })?;
    config.static_pod_dir = Some(manifests);
    config.sysctls = SysctlAllowlist::with_unsafe(&args.allowed_unsafe_sysctls)
        .context("cannot use --allowed-unsafe-sysctls")?;
    args.resources.apply(&mut config)?;
    let url = args.manifest_url.as_ref().map(|url| ManifestUrl::new(url, &args.manifest_url_header));
    config.manifest_url = url.transpose().map_err(|why| anyhow!("--manifest-url: {why}"))?;
    match &args.kubelet_dir {
        Some(dir) => config.kubelet_dir = std::path::absolute(dir)?,
        None if args.folders.data_dir == Path::new("/var/lib/orlop") => {
            config.kubelet_dir = "/var/lib/kubelet".into()
        }
        None => {}
    }
    Ok(config)
}
