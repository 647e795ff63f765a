//! `orlop server`: a master, which is also a node. Opens the components' resources, connects them, and stops them in
//! order.

use super::dns::ClusterDns;
use super::masters::MastersApi;
use super::node::{Access, Machine};
use super::paths::Paths;
use super::policy_files::PolicyFiles;
use super::settings::{self, ClusterSettings, NodeSettings};
use super::store::{Ports, StoreBackend};
use super::store_health::{Reporter, RevisionMark};
use super::{Tasks, block_on, certificates, log, until_signalled};
use super::{cloud, cluster_record, dashboard, encryption, joining, taints, telemetry, validation};
use crate::cli::{Component, ServerArgs};
use crate::directories::Layout;
use crate::embedded;
use crate::rejoin::Rejoin;
use anyhow::{Context, Result, anyhow, bail};
use orlop_apimachinery::{ErrorChain, UserInfo};
use orlop_apiserver::{ApiServer, Config, Origin, Parts};
use orlop_client::lease::IsSole;
use orlop_client::{ApiClient, LeaderConfig};
use orlop_doctor::notes::{Members, Note};
use orlop_join::JoinToken;
use orlop_network::{Ipv4Net, usable_cidr};
use orlop_pki::{Names, NodeTls, Pki};
use orlop_plugin_manager::access::user_info;
use orlop_plugin_manager::{Options as PluginOptions, PluginSystem};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::net::TcpListener;

/// The validated command line, with defaults filled in.
struct Settings {
    args: ServerArgs,
    node: NodeSettings,
    cluster: ClusterSettings,
    /// The node's podCIDR; `None` if the cluster assigns it.
    pods: Option<Ipv4Net>,
    policies: PolicyFiles,
    /// The parts of the API server's configuration that depend only on flags.
    api: Config,
    encryption: Option<encryption::File>,
    backups: Option<orlop_backup::Plan>,
    /// The contents of `--kubelet-certificate-authority`.
    kubelet_ca: Option<String>,
}

/// A master that is about to serve, passed to the components that use its API.
pub(super) struct Master<'a> {
    pub(super) args: &'a ServerArgs,
    pub(super) node: &'a NodeSettings,
    pub(super) cluster: &'a ClusterSettings,
    pub(super) election: LeaderConfig,
    /// The URL at which clients reach the cluster.
    pub(super) url: &'a str,
    pub(super) api: &'a Arc<ApiServer>,
    pub(super) plugins: &'a PluginSystem,
    pub(super) backend: &'a StoreBackend,
    pub(super) pki: &'a Pki,
    pub(super) tasks: &'a Tasks,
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
pub(crate) fn dry_run(args: ServerArgs) -> Result<()> {
    block_on(async { Settings::new(args).await.map(drop) })
}

/// One of several masters must not announce 127.0.0.1 to the others, and cannot serve without them anyway.
async fn wait_for_address(args: &ServerArgs, layout: &Layout) -> Result<()> {
    let has_peers = Members::read(layout.data()).is_some_and(|members| members.voters.len() > 1)
        || args.join.is_some() && !layout.has_store();
    let is_offline = || settings::detect(layout).ip.is_loopback();
    if args.node.node_ip.is_none() && has_peers && is_offline() {
        tracing::warn!("waiting until this host has an address; containers keep running");
        while is_offline() {
            tokio::time::sleep(crate::address::POLL_INTERVAL).await;
        }
        bail!(super::AddressChanged(settings::detect(layout).ip));
    }
    Ok(())
}

impl Settings {
    /// Everything that can reject a setting belongs here, where `--dry-run` and `orlop check` reach it. A dry run changes
    /// nothing on the host, on which the master may be running.
    async fn new(mut args: ServerArgs) -> Result<Self> {
        validation::flags(&args)?;
        validation::plugin_policy(&args)?;

        let layout = Layout::planned(&args.node.directories.data_dir)?;
        if let Some((server, token)) = Rejoin::pending(&layout)? {
            (args.join, args.token) = (Some(server), Some(token));
        }
        if args.join.is_some() != args.token.is_some() {
            bail!(
                "--join and --token must be used together: orlop server --join https://MASTER:6443 --token TOKEN"
            );
        }
        args.token.as_deref().map(str::parse::<JoinToken>).transpose()?;

        let mut known = ClusterSettings::load(&layout)?;
        cluster_record::check(&args, &layout, known.as_ref())?;
        if !args.node.dry_run {
            if known.is_none() {
                known = cluster_record::rebuild(&args, &layout).await?;
                known.iter().for_each(|cluster| cluster.store_or_warn(&layout));
            }
            wait_for_address(&args, &layout).await?;
        }

        let taints = &mut args.node.registration.node_taint;
        if args.dedicated && !taints.contains(&taints::control_plane()) {
            taints.push(taints::control_plane());
        }
        let external = args.node.node_external_ip.map(|ip| ip.to_string());
        args.tls_san.extend(external.filter(|ip| !args.tls_san.contains(ip)));
        let node = NodeSettings::new(&args.node)?;

        let is_new = known.is_none() && args.join.is_none();
        let mut cluster = known.unwrap_or_else(|| cluster_record::from_flags(&args, node.ip));
        cluster_record::apply_flags(&args, &mut cluster)?;
        cluster.validate()?;
        node.validate_pod_mtu(&cluster)?;
        validation::virtual_ip(&args, &cluster, node.ip)?;
        validation::listen_address(args.listen)?;
        validation::ranges(&args, &cluster, node.ip, is_new && !layout.has_store())?;
        crate::requirements::check_network(cluster.network)?;

        let all = cluster.cluster_cidr.ipv4;
        let pods = match args.pod_cidr {
            // The first node does not wait for a CIDR to be assigned. On later starts, its Node has the CIDR.
            None if is_new => usable_cidr(all.network(), all.prefix_len().max(24)),
            given => given,
        };

        Ok(Self {
            policies: PolicyFiles::new(args.policies.as_deref(), &layout),
            api: validation::api_server(&args)?,
            encryption: encryption::read(&args.store)?,
            backups: validation::backups(&args, &layout)?,
            kubelet_ca: validation::kubelet_ca(&args)?,
            args,
            node,
            cluster,
            pods,
        })
    }

    fn election(&self, backend: &StoreBackend) -> LeaderConfig {
        let member = backend.member().map(Arc::downgrade).unwrap_or_default();
        LeaderConfig {
            is_sole: IsSole(Arc::new(move || member.upgrade().is_some_and(|store| store.is_sole_member()))),
            lease_duration: self.args.leader_elect_lease_duration,
            renew_deadline: self.args.leader_elect_renew_deadline,
            retry_period: self.args.leader_elect_retry_period,
            ..LeaderConfig::new("", "", &self.node.name)
        }
    }
}

async fn serve(mut settings: Settings) -> Result<()> {
    let listen = settings.args.listen;
    let listener = TcpListener::bind(listen).await.with_context(|| {
        format!("cannot listen on {listen}; if another process uses the port, choose a different one with --listen")
    })?;
    // The store stops last, so that the other components can write until they have stopped.
    let (tasks, store_tasks) = (Tasks::default(), Tasks::default());
    let ended = until_signalled(
        &tasks,
        settings.node.config.shutdown.clone(),
        settings.node.address_change(),
        start(&mut settings, listener, &tasks, &store_tasks),
    )
    .await;
    tasks.end("the server").await;
    store_tasks.end("the store").await;
    ended
}

async fn start(
    settings: &mut Settings,
    listener: TcpListener,
    tasks: &Tasks,
    store_tasks: &Tasks,
) -> Result<()> {
    let layout = settings.node.layout.clone();
    telemetry::of_process(&settings.node, tasks)?;
    let listen = listener.local_addr()?;
    let reached_at = if listen.ip().is_unspecified() { settings.node.ip } else { listen.ip() };
    let is_new = !layout.pki().join("ca.key").exists();
    let ports = Ports::open(&settings.args, reached_at).await?;
    let candidate = match (&settings.args.join, &settings.args.token) {
        (Some(server), Some(token)) => {
            joining::apply(&settings.node, server, token, ports.peer_address()).await?
        }
        _ => None,
    };
    if let Some(candidate) = &candidate {
        settings.cluster = candidate.cluster.clone();
        let applied = cluster_record::apply_flags(&settings.args, &mut settings.cluster)
            .and_then(|()| validation::virtual_ip(&settings.args, &settings.cluster, settings.node.ip));
        if let Err(error) = applied {
            candidate.give_up(&settings.node);
            return Err(error);
        }
    }
    let virtual_ip = settings.cluster.virtual_ip.map(IpAddr::V4);
    // Take the exclusive resources first, so that a second process fails before it changes anything.
    let machine = Machine::open(&settings.node, &settings.cluster, settings.pods, tasks).await?;
    let dns = ClusterDns::new(&settings.node.args.dns, &settings.cluster);
    let names = Names {
        cluster_domain: dns.domain.clone(),
        node_name: settings.node.name.clone(),
        addresses: [settings.node.ip].into_iter().chain(virtual_ip).collect(),
        aliases: settings.args.tls_san.clone(),
        service_ip: settings.cluster.service_cidr.range().first(),
    };
    let opened = async {
        // Check etcd before generating keys, which would not match a cluster that is already stored there.
        let external = StoreBackend::external(&settings.args, &layout, is_new, store_tasks).await?;
        let pki = Pki::load_or_create(&layout.pki(), &names)?;
        let backend = match external {
            Some(backend) => backend,
            None => {
                StoreBackend::own(
                    &settings.args,
                    &settings.node,
                    &pki,
                    ports,
                    candidate.as_ref(),
                    (tasks, store_tasks),
                )
                .await?
            }
        };
        if let (StoreBackend::Etcd { .. }, Some(candidate)) = (&backend, &candidate) {
            candidate.joined(&settings.node)?;
        }
        anyhow::Ok((pki, backend))
    };
    let (mut pki, backend) = match opened.await {
        Ok(opened) => opened,
        Err(error) => {
            store_tasks.end("the store").await;
            if let Some(candidate) = &candidate {
                candidate.give_up(&settings.node);
            }
            return Err(error);
        }
    };
    settings.cluster.store_or_warn(&layout);
    Rejoin::finish(&layout)?;
    let store_id = backend
        .member()
        .map_or_else(|| settings.args.store.etcd.etcd_prefix.clone(), |it| it.cluster().to_string());
    let revision = RevisionMark::check(layout.data().to_owned(), backend.store(), store_id).await;
    let store = encryption::wrap(backend.store(), settings.encryption.take(), tasks);
    // Apply the revocations made while this master was down before it serves any request.
    if let Err(error) = orlop_keys::catch_up(&mut pki, &*backend.store()).await {
        tracing::warn!(error = %ErrorChain(&error), "cannot update the keyring; starting with this master's previous keys");
    }

    let url = format!("https://{}", SocketAddr::new(virtual_ip.unwrap_or(reached_at), listen.port()));
    let config = Config {
        advertise_address: reached_at,
        node_name: settings.node.name.clone(),
        secure_port: listen.port(),
        service_network: settings.cluster.service_cidr.range(),
        service_network_ipv6: settings.cluster.service_cidr.range_ipv6(),
        cluster_dns: dns.own.map(SocketAddr::V4),
        policy_file: settings.policies.authorization.clone(),
        aliases: settings.args.tls_san.clone(),
        origin: origin(),
        max_events: settings.args.max_events,
        recall_history: backend.member().is_some(),
        cluster_info: [
            ("service-cidr", settings.cluster.service_cidr.to_string()),
            ("cluster-cidr", settings.cluster.cluster_cidr.to_string()),
            ("network", settings.cluster.network.to_string()),
        ]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .chain(dns.published())
        .chain(virtual_ip.map(|ip| ("virtual-ip".to_owned(), ip.to_string())))
        .collect(),
        ..std::mem::take(&mut settings.api)
    };
    let tokens = pki.token_issuer(&config.service_account_issuer, &config.api_audiences)?;
    let parts = Parts {
        store: store.clone(),
        tokens,
        clients: pki.clients(),
        front_proxy: pki.front_proxy(),
        nodes: Some(node_tls(settings, &pki)?),
        authorizer: None,
        tracker: tasks.tracker.clone(),
        cancel: tasks.cancel.clone(),
    };
    let api = Arc::new(ApiServer::start(config, parts).await?);

    // Admission is set up before the first request, so nothing is admitted unchecked.
    let plugins = plugins(settings, &api, &backend, &pki, tasks)?;
    api.set_admission(plugins.admission());
    api.join_authorizer(plugins.authorizer());
    api.join_metrics(plugins.metrics());
    api.set_plugin_streams(plugins.streams());
    let plan = settings.backups.take();
    let master = Master {
        args: &settings.args,
        node: &settings.node,
        cluster: &settings.cluster,
        election: settings.election(&backend),
        url: &url,
        api: &api,
        plugins: &plugins,
        backend: &backend,
        pki: &pki,
        tasks,
    };
    super::versions::of_master(&master).await?;
    super::notes::of_master(&master);
    super::role_label::of_master(&master);
    settings.policies.start_reporting(&master);
    taints::of_master(&master);
    super::runtime_class::of_master(&master);
    let reporter = Reporter::start(&master, revision);
    telemetry::of_master(&master)?;
    dashboard::of_master(&master)?;
    cloud::of_master(&master)?;
    let backups = super::backups::of_master(&master, plan)?;
    certificates::publish(&master);
    let (tls, node_tls, clients) = (pki.server_config()?, pki.node_server_config()?, pki.clients());
    pki.write_kubeconfig(&layout.kubeconfig(), &url)?;
    let (kubeconfig, stores) =
        ((layout.kubeconfig(), url.clone()), (backend.store(), backend.member().cloned()));
    let keys = certificates::keep(pki, &settings.node.name, kubeconfig, stores, &api, tasks);
    let masters = MastersApi {
        store: backend.member().cloned(),
        encrypted: store,
        client: api.loopback(UserInfo::master("system:masters-api")),
        pki: layout.pki(),
        cluster: settings.cluster.clone(),
    };
    let audit_log = settings.args.audit.audit_log_path.clone();
    api.set_host_paths(Arc::new(Paths { masters, keys, backups, store: reporter, audit_log }));
    super::handover::serve(
        &api,
        &backend,
        (listener, tls),
        (settings.node.ip, settings.cluster.virtual_ip),
        tasks,
    )?;
    tracing::info!(%url, "serving the API");
    plugins.run();
    let manifests = orlop_manifests::run(
        api.loopback(UserInfo::master("system:cluster-manifests")),
        settings.node.name.clone(),
        settings.args.cluster_manifests.clone().unwrap_or_else(|| layout.data().join("cluster-manifests")),
    );
    tasks.tracker.spawn(tasks.cancel.clone().run_until_cancelled_owned(manifests));
    let leads = Box::new(move || backend.leads());
    let ingress = orlop_ingress::Ingress::new(
        api.loopback(UserInfo::master("system:ingress")),
        &settings.node.name,
        Some(leads),
    );

    let node_user = UserInfo::new(format!("system:node:{}", settings.node.name), ["system:nodes"]);
    let access = Access {
        ingress,
        node: api.loopback(node_user),
        proxy: api.loopback(UserInfo::new("system:kube-proxy", ["system:node-proxier"])),
        tls: node_tls,
        clients,
    };
    machine.run(&settings.node, settings.args.listen.ip(), access, tasks)?;
    Ok(())
}

fn plugins(
    settings: &Settings,
    api: &Arc<ApiServer>,
    backend: &StoreBackend,
    pki: &Pki,
    tasks: &Tasks,
) -> Result<PluginSystem> {
    let layout = &settings.node.layout;
    let loopback = api.clone();
    let plugins = PluginSystem::start(PluginOptions {
        builtins: embedded::plugins()?,
        compiler: Some(vec!["/proc/self/exe".into(), "compile-plugin".into()]),
        cache: settings.args.plugin_cache.clone().unwrap_or_else(|| layout.plugin_cache()),
        modules: layout.plugin_modules(),
        policy_file: settings.policies.plugins.clone(),
        scheduler_file: settings.policies.scheduler.clone(),
        history_bytes: settings.args.history_size,
        ca_certificate: pki.clients().ca(),
        cluster_cidr: settings.cluster.cluster_cidr.to_string(),
        reserved: [
            settings.cluster.cluster_cidr.to_string(),
            settings.cluster.service_cidr.to_string(),
            settings.cluster.virtual_ip.map(|ip| ip.to_string()).unwrap_or_default(),
        ]
        .join(","),
        election: settings.election(backend),
        schedules: settings.args.node.runs(Component::Scheduler),
        controls: settings.args.node.runs(Component::ControllerManager),
        clients: Arc::new(move |user: &str| -> Arc<dyn ApiClient> { loopback.loopback(user_info(user)) }),
        kubeconfig: layout.kubeconfig(),
        tasks: tasks.tracker.clone(),
        cancel: tasks.cancel.clone(),
    });
    plugins.map_err(|error| anyhow!("{}", ErrorChain(&error)))
}

/// Returns the TLS settings with which the API server connects to kubelets.
fn node_tls(settings: &Settings, pki: &Pki) -> Result<NodeTls> {
    let tls = pki.node_tls(settings.kubelet_ca.as_deref());
    tls.context("cannot set up TLS to kubelets; check --kubelet-certificate-authority")
}

/// Returns the build information that the build script recorded.
fn origin() -> Origin {
    let built = env!("ORLOP_BUILD_TIME").parse().ok().and_then(|s| jiff::Timestamp::from_second(s).ok());
    Origin {
        commit: env!("ORLOP_GIT_COMMIT").to_owned(),
        tree_state: env!("ORLOP_GIT_TREE_STATE").to_owned(),
        date: built.map(|time| time.to_string()).unwrap_or_default(),
    }
}
