//! Stops a node whose version is too far from the cluster's.

use super::Tasks;
use super::directories::Layout;
use super::master::Master;
use super::settings::NodeSettings;
use anyhow::{Result, bail};
use bytes::Bytes;
use jiff::Timestamp;
use orlop_apimachinery::{ErrorChain, UserInfo};
use orlop_client::https::HttpsClient;
use orlop_client::{Api, ApiClient};
use orlop_doctor::Code;
use orlop_machines::query::nodes;
use orlop_machines::version::{Version, claim_directory, last_version, mark_directory};
use orlop_types::coordination::v1::Lease;
use orlop_types::prelude::*;
use serde::Deserialize;
use std::time::Duration;

/// The interval between attempts to reach the masters.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The response to `/version`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ServerVersion {
    pub(super) git_version: String,
}

/// Checks that this release may use the data directory, and discards what a rollback has outdated.
pub(crate) fn claim(layout: &Layout) -> Result<()> {
    claim_directory(layout.data())?;

    if last_version(layout.data()).is_some_and(|last| last < Version::V0_4)
        && let Err(error) = layout.volumes_in_use().forget_directories()
    {
        tracing::warn!(error = %ErrorChain(&error), "cannot discard the outdated records of volumes in use");
    }
    Ok(())
}

/// Only logs a failure, because a node must start even with a full disk.
fn mark(data: &std::path::Path) {
    if let Err(error) = mark_directory(data, Version::own()) {
        tracing::warn!(error = format!("{error:#}"), "cannot record the version of the data directory");
    }
}

/// Returns whether a node has renewed its Lease recently. After a shutdown of the whole cluster, every Node is still Ready.
async fn has_heartbeat(client: &dyn ApiClient, node: &str) -> Result<bool> {
    let Some(lease) = Api::<Lease>::namespaced(client, "kube-node-lease").get_opt(node).await? else {
        return Ok(false);
    };

    let renewed = lease.spec().renew_time.as_ref().map(|time| time.0);
    let seconds = i64::from(lease.spec().lease_duration_seconds.unwrap_or_default());
    Ok(renewed.is_none_or(|renewed| Timestamp::now().duration_since(renewed).as_secs() < seconds))
}

/// Checks a master's version against all running nodes before it serves.
pub(super) async fn start(master: &Master<'_>) -> Result<()> {
    let own = Version::own();
    let client = master.api.loopback(UserInfo::master("system:apiserver"));
    for node in nodes(&*client, Some(0)).await? {
        if let Some(other) = node.version.filter(|other| !own.goes_with(*other))
            && node.is_ready
            && node.name != master.node.name
            && has_heartbeat(&*client, &node.name).await?
        {
            bail!(Code::VersionSkew.error(format!(
                "this master has version {own} and the node {} has {other}; they must be at most one \
                 release apart: upgrade one release at a time, or stop all nodes for a minute and upgrade them together",
                node.name
            )));
        }
    }
    mark(master.node.layout.data());
    Ok(())
}

/// Checks a worker's version against the first master that responds. The worker runs in the meantime.
pub(super) fn of_worker(client: HttpsClient, settings: &NodeSettings, tasks: &Tasks) {
    let (data, ends) = (settings.layout.data().to_owned(), tasks.clone());
    tasks.spawn(async move {
        let answer = loop {
            match client.raw(http::Method::GET, "/version", Bytes::new()).await {
                Ok(answer) => break answer,
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        };
        let answer: ServerVersion = serde_json::from_slice(&answer).unwrap_or_default();
        let own = Version::own();
        match Version::parse(&answer.git_version) {
            Some(other) if !own.goes_with(other) => ends.fail(Code::VersionSkew.error(format!(
                "this host has version {own} and the cluster has {other}; they must be at most one release \
                 apart: install another version of orlop here"
            ))),
            _ => mark(&data),
        }
    });
}
