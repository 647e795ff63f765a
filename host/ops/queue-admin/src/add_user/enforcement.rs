//! Loads the admission plugin UserIdentity, and verifies that it protects a user's namespace.

use super::objects;
use super::user::User;
use anyhow::{Result, bail, ensure};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::node_network::CONTROL_PLANE;
use orlop_client::{ApiClient, ResourceRef, WriteOptions};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

static PLUGINS: Gvr = Gvr::new("orlop.dev", "v1", "plugins");
static PODS: Gvr = Gvr::new("", "v1", "pods");

const PLUGIN: &str = "user-identity";
/// For the first user, the masters have to compile the plugin.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn enable(client: &dyn ApiClient) -> Result<()> {
    // A master that lacks the plugin would either admit every pod, or reject all writes.
    let nodes = orlop_machines::query::nodes(client, None).await?;
    let masters = nodes.iter().filter(|node| node.labels.contains_key(CONTROL_PLANE));
    let versions: BTreeSet<_> = masters.filter_map(|master| master.version).collect();
    ensure!(versions.len() <= 1, "the masters have different versions; finish the upgrade, and try again");

    let plugin = json!({
        "apiVersion": PLUGINS.api_version(), "kind": "Plugin",
        "metadata": {"name": PLUGIN, "labels": {"orlop.dev/builtin": "true"}},
        "spec": {"source": {"builtin": PLUGIN}},
    });
    objects::get_or_create(client, ResourceRef::new(&PLUGINS, "", PLUGIN), &plugin).await.map(drop)
}

/// Waits until the plugin rejects a dry run of a pod with another UID.
pub(super) async fn verify(client: &dyn ApiClient, user: &User) -> Result<()> {
    let uid = user.account.uid;
    let rejection = format!("run as {} (UID {uid})", user.name);
    let other_uid = if uid == 1 { 2 } else { 1 };
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"generateName": "add-user-"},
        "spec": {"securityContext": {"runAsUser": other_uid}, "containers": [{"name": "main", "image": "none"}]},
    });

    let at = ResourceRef::new(&PODS, &user.namespace, "");
    let dry_run = WriteOptions { dry_run: true, ..WriteOptions::default() };
    let deadline = Instant::now() + LOAD_TIMEOUT;
    loop {
        let outcome = match client.create(at, pod.to_string().into(), &dry_run).await {
            Ok(_) => "a pod with another UID was admitted".to_owned(),
            Err(error) => error.to_string(),
        };
        if is_active(client).await? && outcome.contains(&rejection) {
            return Ok(());
        }

        ensure!(
            Instant::now() < deadline,
            "cannot verify that the UID is enforced, so no permissions were granted; see `orlop plugin status \
             {PLUGIN}`\nthe result of the dry run: {outcome}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the status has an active revision, which binds all masters. Fails if requests can bypass the plugin.
async fn is_active(client: &dyn ApiClient) -> Result<bool> {
    let status = client.get(ResourceRef::new(&PLUGINS, "", PLUGIN)).await?.value_at("status");
    ensure!(
        status["state"] != "Disabled",
        "no permissions were granted, because the plugin {PLUGIN} is disabled"
    );
    ensure!(
        status["state"] != "Refused",
        "no permissions were granted, because the plugin {PLUGIN} cannot be loaded: {}\nif the cluster is too old to \
         have it, run `kubectl delete plugin {PLUGIN}`, and then upgrade",
        status["message"].as_str().unwrap_or_default()
    );

    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    if let Some(weakened) = conditions.find(|it| it["type"] == "Enforcing" && it["status"] == "False") {
        let reason = weakened["message"].as_str().unwrap_or_default();
        bail!("no permissions were granted, because the plugin {PLUGIN} is not enforced: {reason}");
    }
    Ok(status["admission"].is_object())
}
