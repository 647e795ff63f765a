//! Loads the admission plugin UserIdentity, and verifies that it protects a user's namespace.

use super::objects;
use super::user::User;
use anyhow::{Result, bail, ensure};
use orlop_apimachinery::node_network::CONTROL_PLANE;
use orlop_client::{Api, ApiClient, WriteOptions};
use orlop_plugin_api::{ConditionType, Plugin, PluginState, labels};
use orlop_types::ConditionStatus;
use orlop_types::core::v1::Pod;
use orlop_types::resources::PLUGINS;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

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
        "metadata": {"name": PLUGIN, "labels": {labels::BUILTIN: "true"}},
        "spec": {"source": {"builtin": PLUGIN}},
    });
    objects::get_or_create(Api::<Plugin>::all(client), PLUGIN, &plugin).await.map(drop)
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

    let dry_run = WriteOptions { dry_run: true, ..WriteOptions::default() };
    let pods = Api::<Pod>::namespaced(client, &user.namespace).with_options(&dry_run);
    let deadline = Instant::now() + LOAD_TIMEOUT;
    loop {
        let outcome = match pods.create(&pod).await {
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
    let status = Api::<Plugin>::all(client).get(PLUGIN).await?.status;
    ensure!(
        !status.is(&PluginState::Disabled),
        "no permissions were granted, because the plugin {PLUGIN} is disabled"
    );
    ensure!(
        !status.is(&PluginState::Refused),
        "no permissions were granted, because the plugin {PLUGIN} cannot be loaded: {}\nif the cluster is too old to \
         have it, run `kubectl delete plugin {PLUGIN}`, and then upgrade",
        status.message
    );

    if let Some(weakened) =
        status.find(&ConditionType::Enforcing).filter(|it| it.status == ConditionStatus::False)
    {
        let reason = &weakened.message;
        bail!("no permissions were granted, because the plugin {PLUGIN} is not enforced: {reason}");
    }
    Ok(status.admission.is_some_and(|admission| admission.is_object()))
}
