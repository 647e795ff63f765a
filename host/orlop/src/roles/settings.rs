//! What was said on the command line about a node and its cluster, checked and completed.

use super::AddressChanged;
use crate::address::{self, Addresses, Detected};
use crate::cli::NodeArgs;
use crate::directories::Layout;
use anyhow::{Context, Result, anyhow, bail};
use orlop_apiserver::ServiceNetwork;
use orlop_client::https::{ServerAddress, former_masters};
use orlop_network::{Cidr, Embedding, Mode};
use orlop_node::{ManifestUrl, NodeConfig, SysctlAllowlist};
use orlop_record::Record;
use serde::{Deserialize, Serialize};
use std::fs::DirBuilder;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// What all nodes of a cluster have in common. The first master takes it from its flags, the others from a master, and
/// each records it in `cluster.json`.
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
    /// Those of `masters` that the cluster no longer lists. They are in both lists so that release 0.1 tries them, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former_masters: Vec<String>,
}

impl Record for ClusterSettings {
    const FORMAT: u32 = 1;
}

impl ClusterSettings {
    /// What an earlier start has recorded; `None` if there is no intact record.
    ///
    /// # Errors
    /// If the file cannot be read, or has a newer format.
    pub(super) fn load(layout: &Layout) -> Result<Option<Self>> {
        match Self::read_file_if_intact(&layout.cluster())? {
            None => Ok(Self::read_file_if_intact(&layout.cluster_copy())?),
            found => Ok(found),
        }
    }

    /// Records them for the next start.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(super) fn store(&self, layout: &Layout) -> Result<()> {
        self.write_file(&layout.cluster())?;
        if self.is_of_worker() {
            self.write_file(&layout.cluster_copy())?;
        }
        Ok(())
    }

    /// The same for a node that must go on if its disk is full.
    pub(super) fn store_or_warn(&self, layout: &Layout) {
        if let Err(error) = self.store(layout) {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot record the cluster's settings for the next start"
            );
        }
    }

    pub(super) const fn is_of_worker(&self) -> bool {
        !self.masters.is_empty()
    }

    /// The settings in the ConfigMap `kube-public/cluster-info`.
    ///
    /// # Errors
    /// If it lacks one.
    pub(super) fn from_cluster_info(info: &serde_json::Value) -> Result<Self> {
        let text = |key: &str| -> Result<String> {
            let value = info["data"][key].as_str();
            value.map(str::to_owned).ok_or_else(|| anyhow!("the cluster does not publish its {key}"))
        };
        Ok(Self {
            service_cidr: text("service-cidr")?,
            cluster_cidr: text("cluster-cidr")?,
            network: text("network")?,
            // Older masters do not publish these.
            cluster_dns: text("cluster-dns").ok(),
            cluster_domain: text("cluster-domain").ok(),
            virtual_ip: text("virtual-ip").ok().and_then(|ip| ip.parse().ok()),
            masters: Vec::new(),
            former_masters: Vec::new(),
        })
    }

    /// Takes the masters that serve now, and keeps the previous ones as a fallback.
    pub(super) fn learn_masters(&mut self, current: &[ServerAddress]) {
        let current: Vec<String> = current.iter().map(ToString::to_string).collect();
        self.former_masters = former_masters(&self.masters, &current);
        self.masters = [current, self.former_masters.clone()].concat();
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

    /// All addresses at which a worker may find a master.
    pub(super) fn servers(&self) -> Vec<ServerAddress> {
        let mut servers: Vec<ServerAddress> =
            self.masters.iter().filter_map(|master| master.parse().ok()).collect();
        let port = servers.first().map(ServerAddress::port);
        servers.extend(self.virtual_ip.zip(port).map(|(ip, port)| ServerAddress::new(ip.into(), port)));
        servers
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
    /// How `ip` was found; `None` if `--node-ip` sets it.
    detected: Option<Detected>,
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
        let layout = Layout::new(&args.directories.data_dir)?;
        let best = detect(&layout);
        let (ip, detected) = args.node_ip.map_or((best.ip, Some(best)), |ip| (ip, None));
        Ok(Self {
            args: args.clone(),
            config: node_config(args, &name, ip, &layout)?,
            name,
            ip,
            detected,
            layout,
        })
    }

    /// Resolves when the node must restart with another address.
    pub(super) fn address_change(&self) -> impl Future<Output = AddressChanged> + use<> {
        let (detected, virtual_ip) = (self.detected, recorded_virtual_ip(&self.layout));
        async move {
            let Some(detected) = detected else { return std::future::pending().await };
            if detected.ip.is_loopback() {
                tracing::warn!("this host has no address yet; the node uses 127.0.0.1 until it has one");
            }
            AddressChanged(address::changed(detected, virtual_ip).await)
        }
    }
}

fn recorded_virtual_ip(layout: &Layout) -> Option<Ipv4Addr> {
    ClusterSettings::read_file(&layout.cluster()).ok().flatten()?.virtual_ip
}

/// The best address that the host has now.
pub(super) fn detect(layout: &Layout) -> Detected {
    Addresses::read(recorded_virtual_ip(layout)).best()
}

fn node_config(args: &NodeArgs, name: &str, ip: IpAddr, layout: &Layout) -> Result<NodeConfig> {
    let mut config = NodeConfig::new(name, ip, layout.node());
    config.log_root = std::path::absolute(&args.disk.container_log_root)?;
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
    config.validate_pod = orlop_apiserver::validate_pod;
    config.sysctls = SysctlAllowlist::with_unsafe(&args.allowed_unsafe_sysctls)
        .context("cannot use --allowed-unsafe-sysctls")?;
    args.resources.apply(&mut config)?;
    let url = args.manifest_url.as_ref().map(|url| ManifestUrl::new(url, &args.manifest_url_header));
    config.manifest_url = url.transpose().map_err(|why| anyhow!("--manifest-url: {why}"))?;
    match &args.kubelet_dir {
        Some(dir) => config.kubelet_dir = std::path::absolute(dir)?,
        None if args.directories.data_dir == Path::new("/var/lib/orlop") => {
            config.kubelet_dir = "/var/lib/kubelet".into()
        }
        None => {}
    }
    Ok(config)
}
