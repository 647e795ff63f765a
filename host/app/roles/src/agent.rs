//! `orlop agent`: a worker node. It has no store and runs no plugins. It knows all masters, and keeps running without
//! them.

use super::joining;
use super::node::{Access, Machine, Role};
use super::settings::{ClusterSettings, NodeSettings};
use super::tunnels::Masters;
use super::{Tasks, block_on, log, until_signalled};
use crate::directories::Layout;
use crate::embedded;
use crate::flags::AgentArgs;
use crate::rejoin::Rejoin;
use anyhow::{Context, Result, anyhow, bail};
use orlop_client::ApiClient;
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress};
use orlop_doctor::Code;
use orlop_join::{JoinToken, node as certificates, trust};
use orlop_pki::{NodeCertificate, NodeKeys};
use std::sync::Arc;

/// The agent's HTTP user agent.
const USER_AGENT: &str = concat!("orlop-agent/", env!("CARGO_PKG_VERSION"));

const NOT_JOINED: &str = "this host has not joined a cluster yet; run `orlop token create` on a master, then run: \
                          orlop agent --server https://MASTER:6443 --token TOKEN";

/// Where and how a worker joins if it is not a member.
struct Join {
    servers: Vec<ServerAddress>,
    token: Option<JoinToken>,
}

/// Validates the flags against each other and the data directory. Changes nothing on the host.
fn validate(args: &AgentArgs) -> Result<(NodeSettings, Join)> {
    let mut settings = NodeSettings::new(&args.node)?;
    settings.config.is_behind_nat = args.behind_nat;

    let layout = &settings.layout;
    let data = layout.data().display();
    if layout.has_store() || layout.has_master_keys() {
        bail!(Code::FlagsConflict.error(format!(
            "{data} belongs to a master; start it with `orlop server`, or run `orlop rejoin` to make it a worker"
        )));
    }

    if let Some(cluster) = ClusterSettings::load(layout)? {
        settings.validate_pod_mtu(&cluster)?;
    }

    let (servers, token) = match Rejoin::pending(layout)? {
        Some((server, token)) => (vec![server], Some(token)),
        None => (args.server.clone(), args.token.clone()),
    };
    let token = token.as_deref().map(str::parse::<JoinToken>).transpose()?;
    if !layout.pki().exists() && (servers.is_empty() || token.is_none()) {
        bail!(Code::JoinToken.error(NOT_JOINED));
    }
    Ok((settings, Join { servers, token }))
}

/// Runs only the validation with which a worker starts.
pub fn dry_run(args: &AgentArgs) -> Result<()> {
    validate(args).map(drop)
}

/// Runs a worker until it receives a signal.
pub(crate) fn run(args: &AgentArgs) -> Result<()> {
    log::init(&args.node.log)?;
    embedded::plugins()?;
    crate::requirements::check(&args.node)?;
    Layout::new(&args.node.directories.data_dir)?;
    let (mut settings, join) = validate(args)?;
    settings.create_directories()?;

    block_on(async {
        let tasks = Tasks::default();
        let ended = until_signalled(
            &tasks,
            settings.layout.stop_socket(),
            settings.config.shutdown.clone(),
            settings.address_change(),
            start(args, &settings, join, &tasks),
        )
        .await;
        tasks.end("the node").await;
        ended
    })
}

async fn start(args: &AgentArgs, settings: &NodeSettings, join: Join, tasks: &Tasks) -> Result<()> {
    super::telemetry::of_process(settings, tasks)?;
    let (keys, cluster) = member(settings, join).await?;
    Rejoin::finish(&settings.layout)?;
    let keys = Arc::new(keys);
    let machine = Machine::open(settings, &cluster, None, Role::Worker, tasks).await?;

    let servers = [cluster.servers(), args.server.clone()].concat();
    let mut config = HttpsConfig::new(servers, keys.client_config()?, USER_AGENT).masters_only();
    config.tracker = tasks.tracker.clone();
    let client = HttpsClient::new(config)?;
    super::versions::of_worker(client.clone(), settings, tasks);
    let current_masters = tokio::sync::watch::Sender::default();
    if args.behind_nat {
        super::tunnels::of_worker(current_masters.subscribe(), keys.clone(), settings, &cluster, tasks);
    }
    let configured = args.server.clone();
    let remembered = parking_lot::Mutex::new(cluster);
    let layout = settings.layout.clone();
    let on_masters = move |masters: &[ServerAddress]| {
        let mut known = remembered.lock();
        known.learn_masters(masters);
        known.store_or_warn(&layout);
        current_masters.send_replace(Masters {
            current: masters.to_vec(),
            other: [known.servers(), configured.clone()].concat(),
        });
    };
    tasks.track(client.follow_masters(on_masters, tasks.cancel.clone()));

    tasks.track(orlop_join::follow::follow(client.clone(), keys.clone(), tasks.cancel.clone()));
    certificates::metrics::report(&keys);
    let (renewing, cancel) = (keys.clone(), tasks.cancel.clone());
    // Hosts in other networks may have the same address as one behind NAT. Masters verify a node by its name.
    let ip = (!args.behind_nat).then_some(settings.ip);
    let (name, renewer) = (settings.name.clone(), client.clone());
    tasks.track(async move {
        let renewed = || match renewing.client_config() {
            Ok(tls) => renewer.set_tls(&tls),
            Err(error) => tracing::error!(error = %orlop_apimachinery::ErrorChain(&error), "cannot use this node's new certificate"),
        };
        certificates::keep(&renewer, &renewing, &name, ip.as_slice(), renewed, &cancel).await;
    });

    let client: Arc<dyn ApiClient> = Arc::new(client);
    super::taints::of_worker(client.clone(), settings, tasks);

    // The agent must not take a saved list of pods for the current one.
    let node = machine.persistence.replaying_secrets(client.clone());
    let client = machine.persistence.replaying(client);

    let ingress = orlop_ingress::Ingress::new(client.clone(), &settings.name, None);
    let access = Access {
        ingress,
        node,
        network: client.clone(),
        proxy: client.clone(),
        services: client,
        tls: keys.server_config()?,
        clients: keys.clients(),
    };
    machine.run(settings, None, access, tasks)?;
    tracing::info!(node = settings.name, "the node is running");
    Ok(())
}

/// Loads this node's keys and cluster settings from the data directory, or joins the cluster to get them.
async fn member(settings: &NodeSettings, join: Join) -> Result<(NodeKeys, ClusterSettings)> {
    let Join { servers, token } = join;
    let layout = &settings.layout;
    let data = layout.data().display();

    let mut missing = NOT_JOINED;
    if let Some(keys) = NodeKeys::open(&layout.pki())? {
        let ever = orlop_pki::authorities_ever(&layout.pki()).unwrap_or_default();
        if token.as_ref().is_some_and(|token| !token.trusts(&ever)) {
            bail!(Code::JoinToken.error(format!(
                "{data} belongs to a node of another cluster than the token; to change clusters and keep the volumes, run `orlop rejoin`"
            )));
        }
        if !keys.is_expired(NodeCertificate::Client)? {
            let cluster = match ClusterSettings::load(layout)?.filter(ClusterSettings::is_of_worker) {
                Some(cluster) => cluster,
                None => rebuild(&keys, &servers)
                    .await
                    .with_context(|| format!("cannot rebuild {data}/cluster.json"))?,
            };
            cluster.store_or_warn(layout);
            return Ok((keys, cluster));
        }
        missing = "this node's client certificate has expired or is damaged; delete its Node, and run `orlop rejoin` with \
                   a new token (orlop token create)";
    }
    let (Some(server), Some(token)) = (servers.first(), token) else { bail!(Code::JoinToken.error(missing)) };
    let ca = trust::authority(server, &token, USER_AGENT).await?;
    let client = trust::client(server, &ca, &token, USER_AGENT)?;
    joining::check_version(&client, "orlop token create").await?;
    let mut cluster = joining::cluster_settings(&client).await?;
    cluster.masters = servers.iter().map(ToString::to_string).collect();
    // The keys stay in a temporary directory until the cluster has accepted the node.
    let temporary = tempfile::Builder::new()
        .prefix("joining-")
        .tempdir_in(layout.data())
        .map_err(|e| anyhow!(e))
        .with_context(|| format!("cannot write to {}", layout.data().display()))?;
    let keys = NodeKeys::create(temporary.path(), &ca)?;
    certificates::obtain(&client, &keys, NodeCertificate::Client, &settings.name, &[]).await?;
    drop(keys);
    let pki = layout.pki();
    match std::fs::remove_dir_all(&pki) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("cannot replace {}", pki.display()));
        }
        _ => {}
    }
    cluster.store(layout)?;
    orlop_durable::rename(temporary.keep(), &pki)
        .with_context(|| format!("cannot write {}", pki.display()))?;
    let keys = NodeKeys::open(&pki)?.context("this node's keys have disappeared")?;
    tracing::info!(node = settings.name, %server, "joined the cluster");
    Ok((keys, cluster))
}

/// Asks a master for the settings that this node has lost.
async fn rebuild(keys: &NodeKeys, servers: &[ServerAddress]) -> Result<ClusterSettings> {
    if servers.is_empty() {
        bail!(
            Code::FileDamaged
                .error("no master is known; start once with --server https://MASTER:6443, without a token")
        );
    }
    let config = HttpsConfig::new(servers.to_vec(), keys.client_config()?, USER_AGENT).masters_only();
    let _ends = config.cancel.clone().drop_guard();
    let cluster = joining::cluster_settings(&HttpsClient::new(config)?).await?;
    Ok(ClusterSettings { masters: servers.iter().map(ToString::to_string).collect(), ..cluster })
}
