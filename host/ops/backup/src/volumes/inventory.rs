//! Which volumes a backup must contain, and on which node each has its data.

use super::{VolumeError, decode_volume, volume_api};
use futures::{StreamExt, TryStreamExt};
use orlop_apimachinery::local_path::{ANY_NODE, EXPECTS_DATA, PersistentVolume, Phase};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::transfer::{Operation, Transfer, VolumeContents};
use orlop_client::{Api, DynamicApi, HttpsClient, ListOptions, Patch};
use orlop_types::kind;
use orlop_types::prelude::*;
use orlop_types::resources::{NAMESPACES, NODES, PERSISTENT_VOLUME_CLAIMS, STORAGE_CLASSES};
use serde::Deserialize;
use serde_json::json;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// With the value `false`, this label excludes a PVC, a PersistentVolume, or all volumes of a namespace or a StorageClass.
pub(crate) const LABEL: &str = "orlop.dev/backup";
/// How many nodes are asked at a time.
pub(super) const PARALLEL_NODES: usize = 16;

/// A view of a PVC.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Claim {
    pub(super) spec: ClaimSpec,
    status: ClaimStatus,
}

kind!(Claim, PERSISTENT_VOLUME_CLAIMS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClaimSpec {
    pub(super) volume_name: String,
    pub(super) access_modes: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClaimStatus {
    phase: Phase,
}

/// Data that a backup must contain.
pub struct Item {
    /// Its PVC as `NAMESPACE/NAME`, or the name of a PersistentVolume that has no PVC.
    pub name: String,
    /// `None` if the PVC has lost it.
    pub volume: Option<PersistentVolume>,
    pub(super) claim: Option<Arc<Object>>,
}

/// The objects that decide what a backup contains.
#[derive(Default)]
struct Objects {
    claims: Vec<Arc<Object>>,
    volumes: Vec<PersistentVolume>,
    excluded_namespaces: HashSet<String>,
    excluded_classes: HashSet<String>,
}

/// Lists the volumes that nobody has excluded.
///
/// # Errors
/// If the API server fails.
pub async fn inventory(client: &HttpsClient) -> Result<Vec<Item>, VolumeError> {
    // A volume that is bound between the two lists is then known with its PVC.
    let claims = Api::<Claim>::all(client).undecoded().list().await?;
    let objects = Objects {
        claims,
        volumes: list_volumes(client).await?,
        excluded_namespaces: list_excluded(client, &NAMESPACES).await?,
        excluded_classes: list_excluded(client, &STORAGE_CLASSES).await?,
    };
    objects.into_items()
}

async fn list_excluded(client: &HttpsClient, gvr: &Gvr) -> Result<HashSet<String>, VolumeError> {
    let options = ListOptions::labels(format!("{LABEL}=false"));
    let excluded = DynamicApi::dynamic(client, gvr, "").list_matching(&options).await?;
    Ok(excluded.iter().map(|object| object.name().to_owned()).collect())
}

pub(super) async fn list_volumes(client: &HttpsClient) -> Result<Vec<PersistentVolume>, VolumeError> {
    let listed = volume_api(client).list().await?;
    Ok(listed.iter().map(|object| decode_volume(object)).collect::<Result<_, _>>()?)
}

pub(super) async fn list_nodes(client: &HttpsClient) -> Result<Vec<Arc<Object>>, VolumeError> {
    Ok(DynamicApi::dynamic(client, &NODES, "").list().await?)
}

impl Objects {
    fn is_excluded(&self, claim: &Object) -> bool {
        claim.label(LABEL) == Some("false") || self.excluded_namespaces.contains(claim.namespace())
    }

    fn into_items(mut self) -> Result<Vec<Item>, VolumeError> {
        let volumes = std::mem::take(&mut self.volumes);
        let by_uid: HashMap<&str, &Arc<Object>> =
            self.claims.iter().map(|claim| (claim.uid(), claim)).collect();
        let mut items = Vec::new();
        let mut shared_paths = HashSet::new();

        for volume in volumes {
            // Anyone can name a volume in a PVC, so only the volume's own reference counts.
            let claim = volume.claim().and_then(|claim| by_uid.get(claim.uid.as_str()).copied());
            let is_excluded = volume.label(LABEL) == Some("false")
                || self.excluded_classes.contains(volume.class())
                || claim.is_some_and(|claim| self.is_excluded(claim));
            // A queue's `fileSystems` belong to the site. Their volumes are only the means to mount them.
            let is_mount = volume.name().starts_with(orlop_batch::file_systems::CLAIM_PREFIX);
            // Such a volume has never been used.
            let is_spare = volume.claim().is_none() && volume.directory().is_none();
            if is_excluded || is_mount || is_spare || volume.is_being_reclaimed() {
                continue;
            }

            // Volumes without a node affinity often give several namespaces one directory.
            if let Some(path) = volume.directory().filter(|_| volume.node_affinity().is_none())
                && let Some(node) = volume.annotation(EXPECTS_DATA).filter(|node| *node != ANY_NODE)
                && !shared_paths.insert((node.to_owned(), path.to_owned()))
            {
                continue;
            }

            let name = claim.map_or_else(|| volume.name().to_owned(), |claim| claim_name(claim));
            items.push(Item { name, volume: Some(volume), claim: claim.cloned() });
        }

        for claim in self.claims.iter().filter(|claim| !self.is_excluded(claim)) {
            let name = claim_name(claim);
            if Claim::decode(claim)?.status.phase == Phase::Lost && items.iter().all(|item| item.name != name)
            {
                items.push(Item { name, volume: None, claim: Some(claim.clone()) });
            }
        }

        items.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(items)
    }
}

fn claim_name(claim: &Object) -> String {
    format!("{}/{}", claim.namespace(), claim.name())
}

/// Where the data of a volume is.
pub(super) enum Site {
    /// On this node, as far as the cluster's objects tell.
    Node(String),
    /// Its node has been deleted.
    Gone,
    /// The volume is usable on several nodes, none of which has files at its path.
    Nowhere {
        /// Whether it has had data, and its node does not have the same, empty directory.
        is_lost: bool,
    },
}

pub(super) async fn inspect(
    client: &HttpsClient,
    node: &str,
    volume: &str,
) -> Result<VolumeContents, VolumeError> {
    let operation = Operation::InspectVolume { name: volume.to_owned() };
    Transfer::query(client, node, &operation).await.map_err(VolumeError::on(node))
}

fn candidates(nodes: &[Arc<Object>], volume: &PersistentVolume) -> Vec<String> {
    let is_candidate = |node: &&Arc<Object>| match volume.provisioned_on() {
        Some(name) => name == node.name(),
        None => volume.is_usable_on(node),
    };
    nodes.iter().filter(is_candidate).map(|node| node.name().to_owned()).collect()
}

/// Finds the node of a volume. If its affinity allows several, they are asked.
pub(super) async fn locate(
    client: &HttpsClient,
    nodes: &[Arc<Object>],
    volume: &PersistentVolume,
) -> Result<Site, VolumeError> {
    if volume.directory().is_none() {
        return Err(VolumeError::Unsupported(volume.kind()));
    }

    let candidates = candidates(nodes, volume);
    match candidates.as_slice() {
        [] => return Ok(Site::Gone),
        [only] => return Ok(Site::Node(only.clone())),
        _ => {}
    }

    let mut questions = Vec::new();
    for node in &candidates {
        questions.push(inspect(client, node, volume.name()));
    }
    let answers: Vec<_> = futures::stream::iter(questions).buffered(PARALLEL_NODES).try_collect().await?;
    let has_own_files = answers.contains(&VolumeContents::OwnFiles);

    let mut found: Option<String> = None;
    let mut is_lost = volume.annotation(EXPECTS_DATA).is_some();
    for (node, contents) in candidates.iter().zip(answers) {
        is_lost &=
            contents != VolumeContents::Empty || volume.annotation(EXPECTS_DATA).is_none_or(|of| of != node);

        // Where several volumes have one path, files belong to the volume that names their node. They also belong to
        // another volume if this one's pods have written elsewhere.
        let is_of_other = |other: &PersistentVolume| {
            other.name() != volume.name()
                && other.directory() == volume.directory()
                && (has_own_files || other.annotation(EXPECTS_DATA) == Some(node))
        };
        if contents == VolumeContents::Files
            && volume.annotation(EXPECTS_DATA) != Some(node)
            && list_volumes(client).await?.iter().any(is_of_other)
        {
            continue;
        }

        if contents.has_files()
            && let Some(first) = found.replace(node.clone())
        {
            return Err(VolumeError::SeveralNodes(first, node.clone()));
        }
    }
    Ok(found.map_or(Site::Nowhere { is_lost }, Site::Node))
}

/// Records which node has the files of each `local` and `hostPath` volume that does not say so yet. Nodes do that only
/// for the volumes of their pods. A failure is left to the volume's own copy to report.
pub(crate) async fn record_data(client: &HttpsClient) -> Result<(), VolumeError> {
    let all = list_volumes(client).await?;
    let mut unknown = Vec::new();
    for item in inventory(client).await? {
        let is_unknown = |volume: &PersistentVolume| {
            volume.directory().is_some()
                && volume.provisioned_on().is_none()
                && volume.annotation(EXPECTS_DATA).is_none()
        };
        unknown.extend(item.volume.filter(is_unknown));
    }
    if unknown.is_empty() {
        return Ok(());
    }

    let nodes = list_nodes(client).await?;
    for volume in &unknown {
        let Ok(Site::Node(node)) = locate(client, &nodes, volume).await else { continue };
        let is_ambiguous = volume.node_affinity().is_none()
            && all.iter().filter(|other| other.directory() == volume.directory()).count() > 1;

        match inspect(client, &node, volume.name()).await {
            Ok(VolumeContents::OwnFiles) => {}
            // A volume that no PVC has used yet may be given an empty directory later.
            Ok(VolumeContents::Files) if !is_ambiguous && volume.claim().is_some() => {}
            _ => continue,
        }
        let patch = Patch::merge(json!({"metadata": {"annotations": {EXPECTS_DATA: node}}}));
        volume_api(client).patch(volume.name(), patch.if_uid(volume.uid())).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn claim(name: &str, labels: &Value, phase: &str) -> Arc<Object> {
        let (namespace, own) = name.split_once('/').unwrap();
        let metadata = json!({"namespace": namespace, "name": own, "uid": name, "labels": labels});
        Arc::new(Object::from_value(&json!({"metadata": metadata, "status": {"phase": phase}})).unwrap())
    }

    fn volume(name: &str, claim: &str, changes: &Value) -> PersistentVolume {
        let mut manifest =
            json!({"metadata": {"name": name}, "spec": {"hostPath": {"path": format!("/{name}")}}});
        if !claim.is_empty() {
            manifest["spec"]["claimRef"] = json!({"uid": claim});
        }
        for (part, fields) in changes.as_object().unwrap() {
            for (key, value) in fields.as_object().unwrap() {
                manifest[part][key] = value.clone();
            }
        }
        PersistentVolume::from_value(&manifest).unwrap()
    }

    #[test]
    fn every_volume_counts_unless_somebody_has_excluded_it() {
        let none = json!({});
        let excluded = json!({LABEL: "false"});
        let own = json!({"pv.kubernetes.io/provisioned-by": "orlop.dev/local-path", "volume.kubernetes.io/selected-node": "n"});
        let csi = json!({"spec": {"hostPath": null, "csi": {}}});
        let same_path = |node| json!({"metadata": {"annotations": {EXPECTS_DATA: node}}, "spec": {"hostPath": {"path": "/bound"}}});
        let objects = Objects {
            claims: vec![
                claim("a/bound", &none, "Bound"),
                claim("a/csi", &none, "Bound"),
                claim("a/lost", &none, "Lost"),
                claim("a/pending", &none, "Pending"),
                claim("a/labelled", &excluded, "Bound"),
                claim("scratch/any", &none, "Bound"),
            ],
            volumes: vec![
                volume("bound", "a/bound", &json!({"metadata": {"annotations": {EXPECTS_DATA: "n"}}})),
                volume("same-directory", "", &same_path("n")),
                volume("same-path", "", &same_path("other")),
                volume("csi", "a/csi", &csi),
                volume("spare-csi", "", &csi),
                volume("retained", "a/deleted", &json!({"status": {"phase": "Released"}})),
                volume(
                    "reclaimed",
                    "a/deleted",
                    &json!({"metadata": {"annotations": own}, "spec": {"persistentVolumeReclaimPolicy": "Delete"}, "status": {"phase": "Released"}}),
                ),
                volume("by-claim", "a/labelled", &none),
                volume("by-namespace", "scratch/any", &none),
                volume("by-label", "", &json!({"metadata": {"labels": excluded}})),
                volume("by-class", "", &json!({"spec": {"storageClassName": "cache"}})),
            ],
            excluded_namespaces: ["scratch".to_owned()].into(),
            excluded_classes: ["cache".to_owned()].into(),
        };

        let names: Vec<String> = objects.into_items().unwrap().into_iter().map(|item| item.name).collect();
        assert_eq!(names, ["a/bound", "a/csi", "a/lost", "retained", "same-path"]);
    }
}
