//! `orlop server`: a master, which is also a node. Opens the components' resources, connects them, and stops them in
//! order.

mod settings;

use super::control_plane::ControlPlane;
use super::joining::{self, Candidate};
use super::masters::MastersApi;
use super::node::{Access, Machine, Role};
use super::paths::Paths;
use super::settings::{ClusterSettings, NodeSettings};
use super::storage::{self, Storage};
use super::store::{Ports, StoreBackend};
use super::store_health::Reporter;
use super::{Tasks, block_on, log, until_signalled};
use super::{api_server, backups, certificates, cloud, dashboard, handover, notes, plugin_host};
use super::{migrations, role_label, runtime_class, slow_start, taints, telemetry, versions};
use crate::directories::Layout;
use crate::embedded;
use crate::flags::{Component, ServerArgs};
use crate::rejoin::Rejoin;
use anyhow::{Context, Result};
use orlop_apimachinery::UserInfo;
use orlop_apiserver::ApiServer;
use orlop_ingress::Ingress;
use orlop_pki::Clients;
use orlop_plugin_manager::PluginSystem;
use settings::Settings;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// A master that is about to serve, passed to the components that use its API.
pub(super) struct Master<'a> {
    pub(super) args: &'a ServerArgs,
    pub(super) node: &'a NodeSettings,
    pub(super) cluster: &'a ClusterSettings,
    pub(super) api: &'a Arc<ApiServer>,
    pub(super) backend: &'a StoreBackend,
    pub(super) tasks: &'a Tasks,
}

/// The state of this master's membership before its store is opened.
struct Membership {
    /// Whether the data directory had no cluster keys.
    is_new: bool,
    ports: Ports,
    candidate: Option<Candidate>,
}

/// What the API's port and the node need once the control plane's services run.
struct Services {
    backend: StoreBackend,
    api_tls: Arc<rustls::ServerConfig>,
    node_tls: Arc<rustls::ServerConfig>,
    clients: Arc<Clients>,
}

/// Runs a master until it receives a signal.
pub(crate) fn run(args: Box<ServerArgs>) -> Result<()> {
    log::init(&args.node.log)?;
    embedded::plugins()?;
    crate::requirements::check(&args.node)?;
    Layout::new(&args.node.directories.data_dir)?;

    block_on(async {
        let mut settings = Settings::new(*args).await?;
        settings.node.create_directories()?;
        serve(settings).await
    })
}

/// Runs only the validation with which a master starts.
pub fn dry_run(args: ServerArgs) -> Result<()> {
    block_on(async { Settings::new(args).await.map(drop) })
}

async fn serve(mut settings: Settings) -> Result<()> {
    let listen = settings.args.listen;
    let listener = TcpListener::bind(listen).await.with_context(|| {
        format!("cannot listen on {listen}; if another process uses the port, choose a different one with --listen")
    })?;

    // The store stops last, so that the other components can write until they have stopped.
    let store_tasks = Tasks::default();
    let tasks = Tasks::default();
    let ended = until_signalled(
        &tasks,
        settings.node.layout.stop_socket(),
        settings.node.config.shutdown.clone(),
        settings.node.address_change(),
        start(&mut settings, listener, &tasks, &store_tasks),
    )
    .await;

    tasks.end("the server").await;
    store_tasks.end("the store").await;

    // A start waits for the built-in store's leader, so this is not a busy loop.
    match ended {
        Err(error) if !settings.args.store.etcd.is_given() && crate::codes::is_store_unavailable(&error) => {
            Err(error.context(crate::Transient::LostLeader))
        }
        ended => ended,
    }
}

async fn start(
    settings: &mut Settings,
    listener: TcpListener,
    tasks: &Tasks,
    store_tasks: &Tasks,
) -> Result<()> {
    telemetry::of_process(&settings.node, tasks)?;
    let mut address = listener.local_addr()?;
    if address.ip().is_unspecified() {
        address.set_ip(settings.node.ip);
    }

    let membership = apply_to_join(settings, address).await?;
    // Take the exclusive resources first, so that a second process fails before it changes anything.
    let machine =
        Machine::open(&settings.node, &settings.cluster, settings.pods, Role::Master, tasks).await?;
    let storage = open_storage(settings, membership, tasks, store_tasks).await?;
    backups::finish_restore(&settings.node.layout, &settings.node.name, &storage).await?;

    let api = api_server::start(settings.take_api_server(address), &storage, tasks).await?;
    let clients = api_server::plugin_clients(api.clone());
    let plugins = plugin_host::create(settings.plugin_host(&storage), clients, tasks)?;
    api_server::install_plugins(&api, &plugins);

    let url = settings.cluster_url(address);
    let services = start_services(settings, storage, &api, &plugins, &url, tasks).await?;
    handover::serve(
        &api,
        &services.backend,
        listener,
        services.api_tls.clone(),
        settings.node.ip,
        settings.cluster.virtual_ip,
        tasks,
    )?;
    tracing::info!(%url, "serving the API");

    plugins.run();
    start_manifests(settings, &api, tasks);
    let access = node_access(&settings.node.name, &api, services, &machine);
    machine.run(&settings.node, Some(settings.args.listen), access, tasks)?;
    Ok(())
}

/// Opens the store's ports. With `--join`, it also applies to the cluster and adopts its settings.
async fn apply_to_join(settings: &mut Settings, address: SocketAddr) -> Result<Membership> {
    // An application writes the cluster's keys, so look for them first.
    let is_new = !settings.node.layout.pki().join("ca.key").exists();
    let ports = Ports::open(&settings.args, address.ip()).await?;

    let candidate = match (&settings.args.join, &settings.args.token) {
        (Some(server), Some(token)) => {
            joining::apply(&settings.node, server, token, ports.peer_address()).await?
        }
        _ => None,
    };
    if let Some(candidate) = &candidate {
        settings.adopt(&candidate.cluster).inspect_err(|_| candidate.give_up(&settings.node.layout))?;
    }

    Ok(Membership { is_new, ports, candidate })
}

/// Opens the store, and records in the data directory that this master belongs to its cluster.
async fn open_storage(
    settings: &mut Settings,
    membership: Membership,
    tasks: &Tasks,
    store_tasks: &Tasks,
) -> Result<Storage> {
    let options = storage::Options {
        layout: &settings.node.layout,
        etcd: Some(&settings.args.store.etcd).filter(|etcd| etcd.is_given()),
        quota_bytes: settings.args.store.store_quota,
        reserves_space: true,
        names: settings.certificate_names(),
        is_new: membership.is_new,
        joins: settings.args.join.is_some(),
        candidate: membership.candidate.as_ref(),
        tasks,
        store_tasks,
    };
    let opened = storage::open(&options, membership.ports).await?;

    settings.cluster.store_or_warn(&settings.node.layout);
    Rejoin::finish(&settings.node.layout)?;

    Ok(opened.prepare(&options, settings.encryption.take()).await)
}

/// Starts the services around the API server, and adds their routes to it.
async fn start_services(
    settings: &mut Settings,
    storage: Storage,
    api: &Arc<ApiServer>,
    plugins: &PluginSystem,
    url: &str,
    tasks: &Tasks,
) -> Result<Services> {
    let Storage { pki, backend, store, revision } = storage;
    let layout = &settings.node.layout;
    let master = Master {
        args: &settings.args,
        node: &settings.node,
        cluster: &settings.cluster,
        api,
        backend: &backend,
        tasks,
    };
    let plane = ControlPlane {
        name: &settings.node.name,
        url,
        layout,
        cluster: &settings.cluster,
        api,
        plugins,
        backend: &backend,
        tasks,
    };

    versions::start(&master).await?;
    notes::start(&master);
    role_label::start(&master);
    settings.policies.start_reporting(&master);
    taints::of_master(&master);
    runtime_class::start(&master);
    migrations::start(api, tasks);

    slow_start::start(&plane);
    let reporter = Reporter::start(&plane, revision);
    telemetry::measure_control_plane(&plane, settings.args.store.store_quota)?;
    if settings.args.node.runs(Component::Dashboard) {
        let issuers = settings.args.authentication.read()?.issuers;
        dashboard::start(&plane, issuers, settings.plugin_cache(), std::env::temp_dir())?;
    }
    if settings.args.node.runs(Component::ControllerManager) {
        cloud::start(&plane, settings.election(&backend));
    }
    let backups = backups::start(&master, settings.backups.take())?;
    certificates::publish(&plane, &pki);

    // The keyring takes over the keys, so derive the TLS settings first.
    let api_tls = pki.server_config()?;
    let node_tls = pki.node_server_config()?;
    let clients = pki.clients();
    pki.write_kubeconfig(&layout.kubeconfig(), url)?;
    let keys = certificates::keep(pki, &settings.node.name, layout.kubeconfig(), url, &backend, api, tasks);

    let masters = MastersApi {
        store: backend.member().cloned(),
        encrypted: store,
        client: api.loopback(UserInfo::master("system:masters-api")),
        pki: layout.pki(),
        cluster: settings.cluster.clone(),
    };
    let audit_log = settings.args.audit.audit_log_path.clone();
    api.set_host_paths(Arc::new(Paths { masters, keys, backups, store: reporter, audit_log }));

    Ok(Services { backend, api_tls, node_tls, clients })
}

/// Keeps the directory of cluster manifests applied.
fn start_manifests(settings: &Settings, api: &ApiServer, tasks: &Tasks) {
    let layout = &settings.node.layout;
    let manifests = orlop_manifests::run(
        api.loopback(UserInfo::master("system:cluster-manifests")),
        settings.node.name.clone(),
        settings.args.cluster_manifests.clone().unwrap_or_else(|| layout.data().join("cluster-manifests")),
    );
    tasks.spawn(manifests);
}

/// Returns the in-process clients of the master's own node.
fn node_access(name: &str, api: &ApiServer, services: Services, machine: &Machine) -> Access {
    let Services { backend, node_tls, clients, .. } = services;
    let leads = Box::new(move || backend.leads());
    let node = api.loopback(UserInfo::new(format!("system:node:{name}"), ["system:nodes"]));
    Access {
        ingress: Ingress::new(api.loopback(UserInfo::master("system:ingress")), name, Some(leads)),
        network: node.clone(),
        proxy: node.clone(),
        services: machine.persistence.saving(node.clone()),
        node,
        tls: node_tls,
        clients,
    }
}
