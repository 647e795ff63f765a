//! The pods of a PVC whose data is about to be replaced or moved.

use super::VolumeError;
use orlop_apimachinery::local_path::ClaimRef;
use orlop_apimachinery::{NodeSelector, Object};
use orlop_client::{Api, DeleteOptions, HttpsClient};
use orlop_types::kind;
use orlop_types::pods::PodPhase;
use orlop_types::prelude::*;
use orlop_types::resources::PODS;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long to wait for a controller to delete the pods of a workload that was just scaled down.
const DELETION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for terminating pods.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(120);

/// Which volumes a pod uses, and where it can run.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PodVolumes {
    spec: Spec,
    status: Status,
}

kind!(PodVolumes, PODS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
    volumes: Vec<Volume>,
    node_selector: BTreeMap<String, String>,
    affinity: Affinity,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Affinity {
    node_affinity: NodeAffinity,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeAffinity {
    required_during_scheduling_ignored_during_execution: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: String,
    persistent_volume_claim: Option<ClaimSource>,
    ephemeral: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimSource {
    claim_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: PodPhase,
}

/// A pod that has not ended.
struct User {
    object: Arc<Object>,
    spec: Spec,
    phase: PodPhase,
}

/// The nodes that the pods of a PVC ask for.
#[derive(Default)]
pub(super) struct Selection(Vec<Spec>);

impl Selection {
    pub(super) async fn of(client: &HttpsClient, claim: &ClaimRef) -> Result<Self, VolumeError> {
        let mut specs: Vec<Spec> = users(client, claim).await?.into_iter().map(|user| user.spec).collect();
        specs.retain(|spec| !spec.node_selector.is_empty() || spec.required_affinity().is_some());
        Ok(Self(specs))
    }

    /// Returns whether the pods ask for particular nodes, and this is one of them.
    pub(super) fn selects(&self, node: &Object) -> bool {
        let matches = |spec: &Spec| {
            let has_labels = spec.node_selector.iter().all(|(key, value)| node.label(key) == Some(value));
            let matches_affinity = |required: &Value| {
                NodeSelector::from_value(required)
                    .is_ok_and(|it| it.matches(node.name(), |key| node.label(key)))
            };
            has_labels && spec.required_affinity().is_none_or(matches_affinity)
        };
        !self.0.is_empty() && self.0.iter().all(matches)
    }
}

impl Spec {
    const fn required_affinity(&self) -> Option<&Value> {
        self.affinity.node_affinity.required_during_scheduling_ignored_during_execution.as_ref()
    }
}

async fn users(client: &HttpsClient, claim: &ClaimRef) -> Result<Vec<User>, VolumeError> {
    let pods = Api::<PodVolumes>::namespaced(client, &claim.namespace).undecoded();

    let mut users = Vec::new();
    for object in pods.list().await? {
        // An unreadable pod fails the command, because it may be writing to the volume.
        let PodVolumes { spec, status: Status { phase } } = PodVolumes::decode(&object)?;
        let uses_claim = spec.volumes.iter().any(|volume| match &volume.persistent_volume_claim {
            Some(source) => source.claim_name == claim.name,
            None => volume.ephemeral.is_some() && format!("{}-{}", object.name(), volume.name) == claim.name,
        });

        if uses_claim && !phase.is_finished() {
            users.push(User { object, spec, phase });
        }
    }
    Ok(users)
}

/// Gives the pods on `node` time to stop. Returns the name of one that is still running.
pub(super) async fn wait_until_stopped(
    client: &HttpsClient,
    claim: &ClaimRef,
    node: &str,
) -> Result<Option<String>, VolumeError> {
    let timeout_for = |user: &User| match user.phase {
        _ if user.object.is_being_deleted() => TERMINATION_TIMEOUT,
        PodPhase::Running => DELETION_TIMEOUT,
        _ => Duration::ZERO,
    };

    let began = Instant::now();
    loop {
        let mut users = users(client, claim).await?;
        users.retain(|user| user.spec.node_name == node);

        if users.iter().all(|user| began.elapsed() >= timeout_for(user)) {
            let running = users.iter().find(|user| user.phase == PodPhase::Running);
            return Ok(running.map(|user| user.object.name().to_owned()));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Deletes the pods that can never start, because they are bound to a node that the volume has left, so that their
/// controllers create them again. Returns those that have no controller, and are left to the user.
pub(super) async fn reschedule(
    client: &HttpsClient,
    claim: &ClaimRef,
    nodes: &[Arc<Object>],
    destination: &str,
) -> Result<Vec<String>, VolumeError> {
    let mut stranded = Vec::new();
    for User { object, spec: Spec { node_name: node, .. }, phase } in users(client, claim).await? {
        let is_node_gone = nodes.iter().all(|known| known.name() != node);
        if node.is_empty() || node == destination || phase == PodPhase::Running && !is_node_gone {
            continue;
        }
        if object.controller_ref().is_none() {
            stranded.push(object.name().to_owned());
            continue;
        }

        let options = DeleteOptions {
            grace_period_seconds: is_node_gone.then_some(0),
            ..DeleteOptions::if_uid(object.uid())
        };
        match Api::<PodVolumes>::namespaced(client, object.namespace())
            .delete_with(object.name(), &options)
            .await
        {
            Err(error) if !error.is_conflict() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(stranded)
}
