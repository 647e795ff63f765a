//! Applies `--node-taint` to a Node that already exists. The node agent sets taints only on a new Node, because
//! NodeRestriction forbids it to change them.

use super::Tasks;
use super::master::Master;
use super::settings::NodeSettings;
use orlop_apimachinery::UserInfo;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_types::core::v1::{Node, Taint};
use orlop_types::prelude::*;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The taint of `--dedicated`, which is also kubeadm's.
pub(super) fn control_plane() -> Taint {
    Taint { key: super::role_label::LABEL.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() }
}

/// Adds the missing taints to a master's Node.
pub(super) fn of_master(master: &Master<'_>) {
    start(master.api.loopback(UserInfo::master("system:apiserver")), master.node, true, master.tasks);
}

/// Logs the command that adds the missing taints to a worker's Node.
pub(super) fn of_worker(client: Arc<dyn ApiClient>, node: &NodeSettings, tasks: &Tasks) {
    start(client, node, false, tasks);
}

fn start(client: Arc<dyn ApiClient>, node: &NodeSettings, may_write: bool, tasks: &Tasks) {
    let (name, wanted) = (node.name.clone(), node.config.taints.clone());
    if wanted.is_empty() {
        return;
    }
    tasks.spawn(async move {
        while let Err(error) = reconcile(&*client, &name, &wanted, may_write).await {
            if may_write && !error.is_not_found() && !error.is_conflict() {
                tracing::warn!(node = name, %error, "cannot taint this master's Node, retrying");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    });
}

async fn reconcile(
    client: &dyn ApiClient,
    name: &str,
    wanted: &[Taint],
    may_write: bool,
) -> Result<(), ApiError> {
    let nodes = Api::<Node>::all(client);
    let node = nodes.get(name).await?;
    let mut taints = node.taints().to_vec();

    let is_same = |a: &Taint, b: &Taint| (&a.key, &a.effect) == (&b.key, &b.effect);
    let is_set = |one: &Taint| taints.iter().any(|taint| is_same(taint, one) && taint.value == one.value);
    let missing: Vec<&Taint> = wanted.iter().filter(|one| !is_set(one)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    if !may_write {
        for Taint { key, value, effect, .. } in missing {
            let value = value.as_deref().unwrap_or_default();
            tracing::warn!(
                "a worker cannot change the taints of its existing Node; to apply --node-taint, run: kubectl taint node \
                 {name} --overwrite {key}={value}:{effect}"
            );
        }
        return Ok(());
    }

    taints.retain(|taint| !missing.iter().any(|one| is_same(taint, one)));
    taints.extend(missing.into_iter().cloned());
    let patch = Patch::merge(json!({"spec": {"taints": taints}})).if_unchanged(node.resource_version());
    nodes.patch(name, patch).await.map(drop)
}
