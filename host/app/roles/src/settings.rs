//! The validated settings of a node and its cluster, with defaults filled in.

use super::AddressChanged;
use crate::address::{self, Addresses, Detected};
use crate::cidrs::{PodCidrs, ServiceCidrs};
use crate::directories::Layout;
use crate::driver::Driver;
use crate::flags::NodeArgs;
use crate::flags::dns::NameServers;
use crate::identity::Identity;
use anyhow::{Context, Result, anyhow, bail};
use orlop_client::https::{ServerAddress, former_masters};
use orlop_doctor::addresses::HostNetworks;
use orlop_network::Mode;
use orlop_node::{ManifestUrl, NodeConfig, SysctlAllowlist};
use orlop_record::Record;
use orlop_types::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::fs::DirBuilder;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::str::FromStr;

/// The settings that all nodes of a cluster share. The first master takes them from its flags, the other nodes get them
/// from a master, and each node records them in `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterSettings {
    /// The CIDRs of Service cluster IPs.
    pub(super) service_cidr: ServiceCidrs,
    /// The CIDRs of all pods.
    pub(super) cluster_cidr: PodCidrs,
    /// How pods reach the pods of other nodes.
    #[serde(with = "mode_text")]
    pub(super) network: Mode,
    /// The cluster's `--cluster-dns`, if it was set.
    #[serde(default)]
    pub(super) cluster_dns: Option<NameServers>,
    /// The cluster's DNS domain.
    #[serde(default)]
    pub(super) cluster_domain: Option<String>,
    /// The address that one healthy master holds.
    #[serde(default)]
    pub(super) virtual_ip: Option<Ipv4Addr>,
    /// The masters that a worker connects to, as `https://HOST:PORT`; empty on masters.
    #[serde(default)]
    pub(super) masters: Vec<String>,
    /// Those of `masters` that the cluster no longer lists. `orlop doctor` reports them only if no master responds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former_masters: Vec<String>,
}

impl Record for ClusterSettings {
    const FORMAT: u32 = 1;
}

impl ClusterSettings {
    /// Loads the settings that an earlier start recorded. Returns `None` if there is no intact record.
    ///
    /// # Errors
    /// If the file cannot be read, or has a newer format.
    pub(super) fn load(layout: &Layout) -> Result<Option<Self>> {
        match Self::read_file_if_intact(&layout.cluster())? {
            None => Ok(Self::read_file_if_intact(&layout.cluster_copy())?),
            found => Ok(found),
        }
    }

    /// Records the settings for the next start.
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

    /// Like [`Self::store`], but only logs a failure, so that a node with a full disk keeps running.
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

    /// Parses the settings in the ConfigMap `kube-public/cluster-info`.
    ///
    /// # Errors
    /// If a required setting is missing, or any setting is invalid.
    pub(super) fn from_cluster_info(info: &ConfigMap) -> Result<Self> {
        fn optional<T: FromStr<Err: Display>>(info: &ConfigMap, key: &str) -> Result<Option<T>> {
            let parsed =
                info.data.as_ref().and_then(|data| data.get(key)).map(|text| text.parse::<T>()).transpose();
            parsed.map_err(|error| anyhow!("the cluster publishes an invalid {key}: {error}"))
        }
        fn required<T: FromStr<Err: Display>>(info: &ConfigMap, key: &str) -> Result<T> {
            optional(info, key)?.with_context(|| format!("the cluster does not publish its {key}"))
        }

        Ok(Self {
            service_cidr: required(info, "service-cidr")?,
            cluster_cidr: required(info, "cluster-cidr")?,
            network: required(info, "network")?,
            cluster_dns: optional(info, "cluster-dns")?,
            cluster_domain: optional(info, "cluster-domain")?,
            virtual_ip: optional(info, "virtual-ip")?,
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

    /// Checks the settings that depend on each other.
    pub(super) fn validate(&self) -> Result<()> {
        match (self.cluster_cidr.embedding(), self.service_cidr.ipv6()) {
            (Some(_), Some(_)) if self.network == Mode::HostGw => {
                bail!("--network host-gw does not route IPv6; choose vxlan")
            }
            (Some(_), None) | (None, Some(_)) => {
                bail!("for dual-stack, both --cluster-cidr and --service-cidr need an IPv6 CIDR")
            }
            _ => Ok(()),
        }
    }

    /// Returns the comma-separated ranges from which load balancers get no address.
    pub(super) fn reserved_addresses(&self) -> String {
        let virtual_ip = self.virtual_ip.map(|ip| ip.to_string()).unwrap_or_default();
        format!("{},{},{virtual_ip}", self.cluster_cidr, self.service_cidr)
    }

    /// Returns all addresses at which a worker may find a master.
    pub(super) fn servers(&self) -> Vec<ServerAddress> {
        let mut servers: Vec<ServerAddress> =
            self.masters.iter().filter_map(|master| master.parse().ok()).collect();
        let port = servers.first().map(ServerAddress::port);
        servers.extend(self.virtual_ip.zip(port).map(|(ip, port)| ServerAddress::new(ip.into(), port)));
        servers
    }
}

/// Stores a [`Mode`] as the value of `--network`.
mod mode_text {
    use orlop_network::Mode;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(mode: &Mode, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(mode)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Mode, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The settings of this node.
pub(super) struct NodeSettings {
    pub(super) args: NodeArgs,
    pub(super) name: String,
    pub(super) ip: IpAddr,
    /// How `ip` was found; `None` if `--node-ip` sets it.
    detected: Option<Detected>,
    pub(super) layout: Layout,
    pub(super) identity: Identity,
    pub(super) config: NodeConfig,
}

impl NodeSettings {
    /// Validates the flags that masters and workers share. Changes nothing on the host.
    pub(super) fn new(args: &NodeArgs) -> Result<Self> {
        super::log::filter(&args.log)?;
        crate::validation::node_ip(args)?;
        crate::validation::node_ports(args)?;

        warn_if_resolv_conf_is_unreadable(args);

        let layout = Layout::planned(&args.directories.data_dir)?;
        let mut identity = Identity::resume(&layout, args.node_name.as_deref())?;
        let name = identity.name.clone();
        let faults = orlop_apimachinery::names::dns1123_subdomain(&name);
        if let Some(fault) = faults.first() {
            bail!("invalid node name `{name}`: {fault}; set another with --node-name");
        }

        if let Some(driver) = args.runtime.runtime.clone().or_else(|| Driver::remembered(&layout)) {
            args.runtime.ensure_supported_by(&driver)?;
        }

        let best = detect(&layout);
        let (ip, detected) = args.node_ip.map_or((best.ip, Some(best)), |ip| (ip, None));

        if !HostNetworks::read().has(ip) {
            tracing::warn!(%ip, "this host does not have the address of --node-ip; change or remove that flag");
        }

        let mut config = node_config(args, &name, ip, &layout)?;
        if let Err(error) = orlop_node::fstab::ensure_mounted(layout.data()) {
            config.warn(&format!("the data directory may be an older copy: {error}"));
        }
        identity.locate_volumes(&mut config);

        Ok(Self { args: args.clone(), config, name, ip, detected, layout, identity })
    }

    pub(super) fn validate_pod_mtu(&self, cluster: &ClusterSettings) -> Result<()> {
        const IPV6_MIN_MTU: u16 = 1280;

        let is_dual_stack = cluster.cluster_cidr.embedding().is_some();
        if let Some(mtu) = self.args.pod_mtu.filter(|mtu| is_dual_stack && *mtu < IPV6_MIN_MTU) {
            bail!(
                "--pod-mtu {mtu} is too small for a dual-stack cluster: IPv6 needs at least {IPV6_MIN_MTU}"
            );
        }
        Ok(())
    }

    /// Creates the directories of static pods and volumes.
    pub(super) fn create_directories(&mut self) -> Result<()> {
        if let Some(manifests) = &self.config.static_pod_dir {
            std::fs::create_dir_all(manifests)
                .with_context(|| format!("cannot create {}", manifests.display()))?;
        }

        let volumes = &self.config.local_path_dir;
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(volumes)
            .and_then(|()| volumes.canonicalize());
        self.config.local_path_dir = created.with_context(|| {
            format!(
                "cannot use {} for volumes; choose another directory with --local-path-dir",
                volumes.display()
            )
        })?;
        Ok(())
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

/// This does not stop the start, because a DHCP or VPN client may write the file later.
fn warn_if_resolv_conf_is_unreadable(args: &NodeArgs) {
    let file = &args.resolv_conf;
    if file.is_empty() {
        return;
    }
    let Err(error) = std::fs::read(file) else { return };

    let problem = "cannot read --resolv-conf, so pods may not resolve names outside the cluster";
    if args.dry_run {
        // `orlop check` shows the lines with this prefix.
        println!("warning: {problem}: {file}: {error}");
    } else {
        tracing::warn!(%file, %error, "{problem}");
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
    config.external_ip = args.node_external_ip.map(IpAddr::V4);
    config.labels = args.registration.node_label.iter().cloned().collect();
    config.taints.clone_from(&args.registration.node_taint);
    config.log_root = std::path::absolute(&args.disk.container_log_root)?;
    config.log_rotation = args.disk.log_rotation();
    config.image_collection = args.disk.image_collection()?;
    config.resolv_conf = args.resolv_conf.clone().into();
    config.static_pod_dir = Some(args.manifests.clone().unwrap_or_else(|| layout.manifests()));
    config.local_path_dir = args.local_path_dir.clone().unwrap_or_else(|| layout.data().join("volumes"));
    // `orlop reset` removes the agent's own directory, but keeps the volumes.
    config.disk_record = layout.data().join("local-path-disk");
    config.image_pull_dir = layout.image_pulls();
    config.volumes_in_use = layout.volumes_in_use();
    config.backup_dir = Some(layout.backups());
    let mut seen = std::collections::BTreeSet::new();
    if let Some(taint) = config.taints.iter().find(|taint| !seen.insert((&taint.key, &taint.effect))) {
        bail!("--node-taint sets {}:{} twice", taint.key, taint.effect);
    }
    config.validate_pod = |pod| Ok(orlop_apiserver::validate_pod(pod)?);
    config.sysctls = SysctlAllowlist::with_unsafe(&args.allowed_unsafe_sysctls)
        .context("cannot use --allowed-unsafe-sysctls")?;
    args.resources.apply(&mut config)?;
    let url = args.manifest_url.as_ref().map(|url| ManifestUrl::new(url, &args.manifest_url_header));
    config.manifest_url = url.transpose().context("--manifest-url")?;
    match &args.kubelet_dir {
        Some(dir) => config.kubelet_dir = std::path::absolute(dir)?,
        None if args.directories.data_dir == Path::new("/var/lib/orlop") => {
            config.kubelet_dir = "/var/lib/kubelet".into()
        }
        None => {}
    }
    Ok(config)
}
