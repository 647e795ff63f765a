//! Starts the parts of a development cluster, and publishes its kubeconfig when they are ready.

use super::paths::Paths;
use super::{Session, say, watch};
use crate::cidrs::ServiceCidrs;
use crate::control_plane::ControlPlane;
use crate::dns::ClusterDns;
use crate::policy_files::{PolicyFiles, ProblemLog};
use crate::settings::ClusterSettings;
use crate::storage::{self, Storage};
use crate::store::Ports;
use crate::store_health::Reporter;
use crate::{api_server, certificates, cloud, dashboard, embedded, migrations};
use crate::{plugin_host, telemetry, user_cache};
use anyhow::{Context, Result};
use orlop_apimachinery::UserInfo;
use orlop_apiserver::{ApiServer, Config, TokenIssuers};
use orlop_client::{Api, ApiClient};
use orlop_doctor::notes::{Note, PolicyProblems};
use orlop_pki::{Names, Pki};
use orlop_plugin_manager::{ClusterConfig, Environment, PluginSystem};
use orlop_types::core::v1::ServiceAccount;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

/// The server's name. It never changes, so a restarted server still holds its Leases.
const NAME: &str = "orlop-dev";
const DOMAIN: &str = "cluster.local";
/// The entry of `kube-public/cluster-info` from which the dashboard learns the name of a development cluster.
const DEV_CLUSTER_KEY: &str = "development-cluster";
const HISTORY_BYTES: u64 = 8 << 20;
const MAX_EVENTS: usize = 100_000;
const NO_QUOTA: u64 = 0;

/// Returns the cluster's URL and its number of nodes once it is ready.
pub(super) async fn start(
    session: &Session<'_>,
    nodes: orlop_simulated_nodes::Cluster,
) -> Result<(String, usize)> {
    let Session { args, stand_in, directory, kubeconfig, tasks, .. } = session;
    let layout = &directory.layout;
    let cluster = cluster_settings(stand_in.map(|it| it.service_cidr.clone()).unwrap_or_default())?;
    let mut policies = PolicyFiles::new(args.policies.as_deref(), layout);
    if let Some(stand_in) = stand_in {
        policies.plugins = stand_in.write_plugin_policy(layout)?;
    }

    let listener = listen(args.port, directory.previous_port()).await?;
    let address = listener.local_addr()?;
    let url = format!("https://{address}");

    telemetry::measure_process();
    let storage = open_storage(session, &cluster).await?;
    directory.record_port(address.port())?;
    let api = api_server::start(api_options(session, address, &cluster, &policies), &storage, tasks).await?;
    let plugins = create_plugin_host(session, &cluster, &policies, &storage, &api)?;

    let Storage { pki, backend, revision, .. } = storage;
    let plane = ControlPlane {
        name: NAME,
        url: &url,
        layout,
        cluster: &cluster,
        api: &api,
        plugins: &plugins,
        backend: &backend,
        tasks,
    };
    let reporter = Reporter::start(&plane, revision);
    telemetry::measure_control_plane(&plane, NO_QUOTA)?;
    dashboard::start(&plane, TokenIssuers::None, plugin_cache(session), layout.data().to_owned())?;
    if has_controllers(session) {
        cloud::start(&plane, backend.election(NAME));
    }
    certificates::publish(&plane, &pki);
    migrations::start(&api, tasks);
    let reporting = report_problems(policies, layout.data().to_owned());
    tasks.spawn(reporting);

    let mut loaded = plugins.loaded();
    plugins.run();
    loaded.wait_for(|loaded| *loaded).await.context("the plugin host has stopped")?;

    let mut count = 0;
    if has_controllers(session) {
        let client = api.loopback(UserInfo::master("system:simulated-nodes"));
        count = orlop_simulated_nodes::start(client.clone(), nodes, &tasks.tracker, &tasks.cancel)
            .await
            .context("cannot start the simulated nodes")?;
        wait_for_service_account(&*client).await;
    }

    // envtest takes the first response of /healthz to mean that the cluster is ready.
    let tls = stand_in.map_or_else(|| pki.server_config(), |stand_in| Ok(stand_in.tls.clone()))?;
    tasks.track(api.serve_task(listener, tls));
    tracing::info!(%url, "serving the API");
    watch_plugins(session, &pki, &url).await?;

    pki.write_kubeconfig(&kubeconfig.original, &url)?;
    if stand_in.is_none() {
        let keys = certificates::keep(pki, NAME, kubeconfig.original.clone(), &url, &backend, &api, tasks);
        api.set_host_paths(Arc::new(Paths { keys, kubeconfig: kubeconfig.clone(), store: reporter }));
    }

    // This comes last, because the file's existence means that the cluster is ready.
    kubeconfig.publish().context("cannot write the kubeconfig")?;
    tracing::info!("the cluster is ready");
    Ok((url, count))
}

fn has_controllers(session: &Session<'_>) -> bool {
    session.stand_in.is_none_or(|stand_in| stand_in.has_controllers)
}

fn cluster_settings(service_cidr: ServiceCidrs) -> Result<ClusterSettings> {
    Ok(ClusterSettings {
        service_cidr,
        cluster_cidr: orlop_simulated_nodes::CLUSTER_CIDR.parse::<ipnet::Ipv4Net>()?.into(),
        // Nothing creates this network. With `None`, a cloud plugin would add routes to it.
        network: orlop_network::Mode::Vxlan,
        cluster_dns: None,
        cluster_domain: None,
        virtual_ip: None,
        masters: Vec::new(),
        former_masters: Vec::new(),
    })
}

async fn listen(requested: Option<u16>, previous: Option<u16>) -> Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    if let Some(port) = requested {
        return bind(port).await.with_context(|| {
            format!("cannot listen on 127.0.0.1:{port}; choose another --port, or omit it")
        });
    }

    if let Some(port) = previous {
        match bind(port).await {
            Ok(listener) => return Ok(listener),
            Err(_) => say(format!(
                "note: the previous port {port} is unavailable; update any copies of the kubeconfig"
            )),
        }
    }
    bind(0).await.context("cannot listen on 127.0.0.1")
}

async fn open_storage(session: &Session<'_>, cluster: &ClusterSettings) -> Result<Storage> {
    let layout = &session.directory.layout;
    let options = storage::Options {
        layout,
        etcd: None,
        quota_bytes: NO_QUOTA,
        reserves_space: false,
        names: Names {
            cluster_domain: DOMAIN.to_owned(),
            node_name: NAME.to_owned(),
            addresses: vec![Ipv4Addr::LOCALHOST.into()],
            aliases: Vec::new(),
            service_ip: cluster.service_cidr.range().first(),
        },
        is_new: !layout.has_master_keys(),
        joins: false,
        candidate: None,
        tasks: &session.tasks,
        store_tasks: &session.store_tasks,
    };
    Ok(storage::open(&options, Ports::default()).await?.prepare(&options, None).await)
}

fn api_options<'a>(
    session: &Session<'_>,
    address: SocketAddr,
    cluster: &'a ClusterSettings,
    policies: &PolicyFiles,
) -> api_server::Options<'a> {
    let mut config = Config {
        cluster_info: [(DEV_CLUSTER_KEY.to_owned(), session.kubeconfig.name.clone())].into(),
        node_name: NAME.to_owned(),
        policy_file: policies.authorization.clone(),
        max_events: MAX_EVENTS,
        ..Config::default()
    };
    if let Some(issuer) = session.stand_in.and_then(|stand_in| stand_in.issuer.clone()) {
        config.api_audiences = vec![issuer.clone()];
        config.service_account_issuer = issuer;
    }

    let dns = ClusterDns { servers: Vec::new(), domain: DOMAIN.to_owned(), own: None };
    let clients = session.stand_in.map(|stand_in| stand_in.clients.clone());
    api_server::Options { config, address, cluster, dns, kubelet_ca: None, clients }
}

pub(super) fn plugin_cache(session: &Session<'_>) -> PathBuf {
    // What must be compiled, such as a project's interpreter, is then compiled once for all builds, tests and clusters.
    let compiles = !session.args.plugin.is_empty()
        || embedded::get().precompiled.is_none()
        || user_cache::plugins().is_some_and(|directory| directory.is_dir());
    let of_user = || if compiles { user_cache::usable_plugins() } else { None };

    session
        .args
        .plugin_cache
        .clone()
        .or_else(of_user)
        .unwrap_or_else(|| session.directory.layout.plugin_cache())
}

fn create_plugin_host(
    session: &Session<'_>,
    cluster: &ClusterSettings,
    policies: &PolicyFiles,
    storage: &Storage,
    api: &Arc<ApiServer>,
) -> Result<PluginSystem> {
    let layout = &session.directory.layout;
    let options = plugin_host::Options {
        cache: plugin_cache(session),
        interpreters: user_cache::interpreters()
            .unwrap_or_else(|| layout.plugin_cache().join("interpreters")),
        modules: layout.plugin_modules(),
        kubeconfig: layout.kubeconfig(),
        policy_file: policies.plugins.clone(),
        scheduler_file: policies.scheduler.clone(),
        history_bytes: Some(HISTORY_BYTES),
        cluster: Some(ClusterConfig {
            ca_certificate: storage.pki.clients().ca(),
            cluster_cidr: cluster.cluster_cidr.to_string(),
            reserved: cluster.reserved_addresses(),
        }),
        environment: Environment::default(),
        election: storage.backend.election(NAME),
        schedules: has_controllers(session),
        controls: has_controllers(session),
    };

    let plugins = plugin_host::create(options, api_server::plugin_clients(api.clone()), &session.tasks)?;
    api_server::install_plugins(api, &plugins);
    Ok(plugins)
}

/// Prints the problems of the policy files whenever they change, and saves them for `orlop doctor`.
async fn report_problems(policies: PolicyFiles, data: PathBuf) {
    let mut log = ProblemLog::default();
    PolicyProblems::default().write(&data);

    loop {
        orlop_polling::tick(orlop_policy_file::POLL_INTERVAL).await;
        let problems = policies.problems();
        if !log.update(problems.clone()) {
            continue;
        }

        let problems: Vec<_> = problems.unwrap_or_default().lines().map(str::to_owned).collect();
        for problem in &problems {
            say(format!("warning: {problem}"));
        }
        PolicyProblems { problems }.write(&data);
    }
}

/// Pods are rejected until their ServiceAccount exists. Its controller may be disabled, so a timeout is not an error.
async fn wait_for_service_account(client: &dyn ApiClient) {
    const POLL_INTERVAL: Duration = Duration::from_millis(5);
    const TIMEOUT: Duration = Duration::from_secs(30);

    let created = async {
        while Api::<ServiceAccount>::namespaced(client, "default").get("default").await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, created).await.is_err() {
        say("warning: the ServiceAccount `default` was not created; check `orlop plugin list`");
    }
}

/// Starts to watch the projects in `--plugin`, and waits for their first load.
async fn watch_plugins(session: &Session<'_>, pki: &Pki, url: &str) -> Result<()> {
    let Session { args, directory, tasks, .. } = session;
    if args.plugin.is_empty() {
        return Ok(());
    }

    let options = watch::Options {
        paths: args.plugin.clone(),
        kubeconfig: directory.layout.data().join("plugin-watch.kubeconfig"),
        plugin_cache: plugin_cache(session),
        modules: directory.layout.data().join("plugin-builds"),
    };
    pki.write_kubeconfig(&options.kubeconfig, url)?;
    let (report, first_load) = tokio::sync::oneshot::channel();
    tasks.track((session.watcher)(options, report, tasks.cancel.clone()));

    match first_load.await.context("the plugin watcher has stopped")? {
        // An author fixes the plugin and saves it again, but a command must not run without it.
        Err(error) if args.command.is_empty() => say(format!("warning: {error:#}")),
        loaded => loaded?,
    }
    Ok(())
}
