//! Stops a node whose version is too far from the cluster's.

use super::Tasks;
use super::master::Master;
use super::settings::NodeSettings;
use anyhow::{Result, bail};
use bytes::Bytes;
use orlop_apimachinery::UserInfo;
use orlop_client::https::HttpsClient;
use orlop_doctor::Code;
use orlop_machines::api::nodes;
use orlop_machines::version::{Version, mark_directory};
use std::time::Duration;

/// The interval between attempts to reach the masters.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Only logs a failure, because a node must start even with a full disk.
fn mark(data: &std::path::Path) {
    if let Err(error) = mark_directory(data, Version::own()) {
        tracing::warn!(error = format!("{error:#}"), "cannot record the version of the data directory");
    }
}

/// Checks a master's version against all ready nodes before it serves.
pub(super) async fn start(master: &Master<'_>) -> Result<()> {
    let own = Version::own();
    let client = master.api.loopback(UserInfo::master("system:apiserver"));
    for node in nodes(&*client, Some(0)).await? {
        if let Some(other) = node.version.filter(|other| !own.goes_with(*other))
            && node.is_ready
            && node.name != master.node.name
        {
            bail!(Code::VersionSkew.error(format!(
                "this master has version {own} and the node {} has {other}; they must be at most one \
                 release apart: start the version that ran here before, and upgrade all nodes to it first",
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
        let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap_or_default();
        let own = Version::own();
        match answer["gitVersion"].as_str().and_then(Version::parse) {
            Some(other) if !own.goes_with(other) => ends.fail(Code::VersionSkew.error(format!(
                "this host has version {own} and the cluster has {other}; they must be at most one release \
                 apart: install another version of orlop here"
            ))),
            _ => mark(&data),
        }
    });
}
