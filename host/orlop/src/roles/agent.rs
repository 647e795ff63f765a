//! `orlop agent`: a node and nothing else. It has no store and runs no plugins, knows all masters, and goes on without them.

use super::joining;
use super::node::{Access, Machine};
use super::settings::{ClusterSettings, NodeSettings};
use super::{Tasks, block_on, log, until_signalled};
use crate::cli::AgentArgs;
use crate::embedded;
use crate::rejoin::Rejoin;
use anyhow::{Context, Result, anyhow, bail};
use orlop_client::ApiClient;
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress};
use orlop_doctor::Code;
use orlop_join::{JoinToken, node as certificates, trust};
use orlop_pki::{NodeCertificate, NodeKeys};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// How the agent calls itself.
const AGENT: &str = concat!("orlop-agent/", env!("CARGO_PKG_VERSION"));

/// Runs a node until a signal ends it.
pub(crate) fn run(args: &AgentArgs) -> Result<()> {
    log::init(&args.node.log)?;
    embedded::plugins()?;
    crate::requirements::check(&args.node)?;
    let settings = NodeSettings::new(&args.node)?;
    block_on(async {
        let tasks = Tasks::default();
        let ended = until_signalled(
            &tasks,
            settings.config.shutdown.clone(),
            settings.address_change(),
            start(args, &settings, &tasks),
        )
        .await;
        tasks.end("the node").await;
        ended
    })
}

async fn start(args: &AgentArgs, settings: &NodeSettings, tasks: &Tasks) -> Result<()> {
    super::telemetry::of_process(settings, tasks)?;
    let (keys, cluster) = member(args, settings).await?;
    Rejoin::finish(&settings.layout)?;
    let keys = Arc::new(keys);
    let machine = Machine::open(settings, &cluster, None, tasks).await?;

    let servers = [cluster.servers(), args.server.clone()].concat();
    let mut config = HttpsConfig::new(servers, keys.client_config()?, AGENT).masters_only();
    config.tracker = tasks.tracker.clone();
    let client = HttpsClient::new(config)?;
    super::versions::of_worker(client.clone(), settings, tasks);
    let remembered = parking_lot::Mutex::new(cluster);
    let layout = settings.layout.clone();
    let told = move |masters: &[ServerAddress]| {
        let mut known = remembered.lock();
        known.learn_masters(masters);
        known.store_or_warn(&layout);
    };
    tasks.tracker.spawn(client.follow_masters(told, tasks.cancel.clone()));

    tasks.tracker.spawn(orlop_join::follow::follow(client.clone(), keys.clone(), tasks.cancel.clone()));
    certificates::metrics::report(&keys);
    let (renewing, cancel) = (keys.clone(), tasks.cancel.clone());
    let (name, ip, renewer) = (settings.name.clone(), settings.ip, client.clone());
    tasks.tracker.spawn(async move {
        let renewed = || match renewing.client_config() {
            Ok(tls) => renewer.set_tls(&tls),
            Err(error) => tracing::error!(%error, "the new certificate of this node cannot be used"),
        };
        certificates::keep(&renewer, &renewing, &name, &[ip], renewed, &cancel).await;
    });

    let client: Arc<dyn ApiClient> = Arc::new(client);
    let ingress = orlop_ingress::Ingress::new(client.clone(), &settings.name, None);
    let access = Access {
        ingress,
        node: client.clone(),
        proxy: client,
        tls: keys.server_config()?,
        clients: keys.clients(),
    };
    machine.run(settings, IpAddr::V4(Ipv4Addr::UNSPECIFIED), access, tasks)?;
    tracing::info!(node = settings.name, "this machine is a node");
    Ok(())
}

/// The keys of this node and what it knows of its cluster: from the data folder, or by joining now.
async fn member(args: &AgentArgs, settings: &NodeSettings) -> Result<(NodeKeys, ClusterSettings)> {
    let layout = &settings.layout;
    let data = layout.data().display();
    if layout.has_store() || layout.has_master_keys() {
        bail!(Code::FlagsConflict.error(format!(
            "{data} holds a master; start it with `orlop server`, or run `orlop rejoin` to make it a worker"
        )));
    }
    let (servers, token) = match Rejoin::pending(layout)? {
        Some((server, token)) => (vec![server], Some(token)),
        None => (args.server.clone(), args.token.clone()),
    };
    let token = token.as_deref().map(str::parse::<JoinToken>).transpose()?;
    let mut missing = "this machine is in no cluster yet; make a token on a master (orlop token create), then run: \
                       orlop agent --server https://MASTER:6443 --token TOKEN";
    if let Some(keys) = NodeKeys::open(&layout.pki())? {
        let ever = orlop_pki::authorities_ever(&layout.pki()).unwrap_or_default();
        if token.as_ref().is_some_and(|token| !token.trusts(&ever)) {
            bail!(Code::JoinToken.error(format!(
                "{data} belongs to a node of another cluster than the token; `orlop rejoin` changes clusters and keeps \
                 the volumes"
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
    let ca = trust::authority(server, &token, AGENT).await?;
    let client = trust::client(server, &ca, &token, AGENT)?;
    joining::check_version(&client, "orlop token create").await?;
    let mut cluster = joining::cluster_settings(&client).await?;
    cluster.masters = servers.iter().map(ToString::to_string).collect();
    // Nothing of it is kept before the cluster has said yes.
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
    let keys = NodeKeys::open(&pki)?.context("the keys of this node have gone")?;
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
    let config = HttpsConfig::new(servers.to_vec(), keys.client_config()?, AGENT).masters_only();
    let _ends = config.cancel.clone().drop_guard();
    let cluster = joining::cluster_settings(&HttpsClient::new(config)?).await?;
    Ok(ClusterSettings { masters: servers.iter().map(ToString::to_string).collect(), ..cluster })
}
