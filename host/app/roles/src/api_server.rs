//! Starts the API server on a store, and connects it to a plugin host in the same process. The caller opens its port.

use super::Tasks;
use super::dns::ClusterDns;
use super::migrations;
use super::plugin_host::Clients;
use super::settings::ClusterSettings;
use super::storage::Storage;
use anyhow::{Context, Result};
use orlop_apiserver::{ApiServer, Config, Origin, Parts};
use orlop_plugin_manager::PluginSystem;
use orlop_plugin_set::access::user_info;
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) struct Options<'a> {
    /// The settings that follow from neither the other options nor the store.
    pub(super) config: Config,
    /// The address at which clients reach this server.
    pub(super) address: SocketAddr,
    pub(super) cluster: &'a ClusterSettings,
    pub(super) dns: ClusterDns,
    /// The contents of `--kubelet-certificate-authority`.
    pub(super) kubelet_ca: Option<&'a str>,
    /// Authenticates client certificates instead of the cluster's CA.
    pub(super) clients: Option<Arc<orlop_pki::Clients>>,
}

pub(super) async fn start(options: Options<'_>, storage: &Storage, tasks: &Tasks) -> Result<Arc<ApiServer>> {
    let Options { config, address, cluster, dns, kubelet_ca, clients } = options;
    let store_id =
        storage.backend.member().map(|_| (orlop_node::STORE_ID.to_owned(), storage.revision.store_id()));
    let config = Config {
        advertise_address: address.ip(),
        virtual_ip: cluster.virtual_ip.map(Into::into),
        secure_port: address.port(),
        service_network: cluster.service_cidr.range(),
        service_network_ipv6: cluster.service_cidr.range_ipv6(),
        cluster_dns: dns.own.map(SocketAddr::V4),
        origin: origin(),
        recall_history: storage.backend.member().is_some(),
        cluster_info: cluster_info(cluster)
            .chain(dns.published())
            .chain(store_id)
            .chain(config.cluster_info)
            .collect(),
        system_annotations: migrations::of_new_cluster(),
        ..config
    };

    let pki = &storage.pki;
    let tokens = pki.token_issuer(&config.service_account_issuer, &config.api_audiences)?;
    let node_tls = pki
        .node_tls(kubelet_ca)
        .context("cannot set up TLS to kubelets; check --kubelet-certificate-authority")?;

    let parts = Parts {
        store: storage.store.clone(),
        tokens,
        clients: clients.unwrap_or_else(|| pki.clients()),
        front_proxy: pki.front_proxy(),
        nodes: Some(node_tls),
        authorizer: None,
        tracker: tasks.tracker.clone(),
        cancel: tasks.cancel.clone(),
    };
    let api = ApiServer::start(config, parts).await?;

    migrations::run_before_controllers(&api).await;
    Ok(Arc::new(api))
}

/// Returns in-process clients for a plugin host.
pub(super) fn plugin_clients(api: Arc<ApiServer>) -> Clients {
    Arc::new(move |user| api.loopback(user_info(user)))
}

/// Installs the plugins' admission, grants, metrics and logs. This must precede the first request, so that nothing is
/// admitted unchecked.
pub(super) fn install_plugins(api: &ApiServer, plugins: &PluginSystem) {
    api.set_admission(plugins.admission());
    api.join_authorizer(plugins.authorizer());
    api.join_metrics(plugins.metrics());
    api.set_plugin_streams(plugins.streams());
}

/// Returns the network's entries for `kube-public/cluster-info`, from which joining hosts learn the settings.
fn cluster_info(cluster: &ClusterSettings) -> impl Iterator<Item = (String, String)> {
    [
        ("service-cidr", cluster.service_cidr.to_string()),
        ("cluster-cidr", cluster.cluster_cidr.to_string()),
        ("network", cluster.network.to_string()),
    ]
    .into_iter()
    .chain(cluster.virtual_ip.map(|ip| ("virtual-ip", ip.to_string())))
    .map(|(key, value)| (key.to_owned(), value))
}

/// Returns the build information that the build script recorded.
fn origin() -> Origin {
    let embedded = crate::embedded::get();
    let built = embedded.build_time.parse().ok().and_then(|s| jiff::Timestamp::from_second(s).ok());
    Origin {
        commit: embedded.git_commit.to_owned(),
        tree_state: embedded.git_tree_state.to_owned(),
        date: built.map(|time| time.to_string()).unwrap_or_default(),
    }
}
