//! Puts data into a volume on any node, before a pod can start on it.
//!
//! A restore, a move and an undeletion take the same steps. The PersistentVolume is first *held* with the annotation
//! [`RESTORING_ON`], which keeps pods away. The node then receives the data. One patch finally moves the volume to that
//! node and ends the hold. A command that was interrupted leaves the hold, and can be run again.

use super::destination::{Destination, NewVolume, get_volume, relocation};
use super::inventory::{Site, inspect, list_nodes, list_volumes, locate};
use super::successors::{NodeState, Successors};
use super::{VolumeError, decode_volume, pods, volume_api};
use orlop_apimachinery::local_path::{ANY_NODE, EXPECTS_DATA, FOLDER, PersistentVolume, Phase, RESTORING_ON};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::transfer::{KeptVolume, Operation, Transfer, VolumeContents};
use orlop_client::{HttpsClient, Patch};
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

/// What has become of a volume.
pub struct Placed {
    /// The node that has it.
    pub node: String,
    /// What the user should know, such as where its previous files are.
    pub notes: Vec<String>,
}

/// How a volume receives its data.
#[derive(Clone, Copy, Default)]
pub struct Options<'a> {
    /// The node. By default, the volume stays where it is, if that node exists.
    pub node: Option<&'a str>,
    /// Whether the volume may contain files.
    pub replace: bool,
    /// The manifest of the volume that the data is from, for a [`Destination`] that is missing.
    pub template: Option<&'a Value>,
}

/// A volume that no pod can start on.
pub(super) struct Hold {
    destination: Destination,
    pub(super) volume: PersistentVolume,
    pub(super) node: Arc<Object>,
    /// The other node that has files of the volume.
    former: Option<String>,
    /// Whether the volume's node affinity and path must change.
    relocates: bool,
    /// Whether a failure leaves the volume with its own data, so that its pods may start again.
    ends_on_failure: bool,
}

/// Where a volume that Orlop has not provisioned has its files.
#[derive(Clone)]
struct Origin {
    affinity: Option<Value>,
    node: Option<String>,
}

impl Origin {
    fn of(volume: &PersistentVolume) -> Self {
        let node = volume.annotation(EXPECTS_DATA).filter(|node| *node != ANY_NODE).map(str::to_owned);
        Self { affinity: volume.node_affinity().cloned(), node }
    }

    fn is_shared_with(&self, other: &Self) -> bool {
        match (&self.node, &other.node) {
            (Some(own), Some(theirs)) => own == theirs,
            _ => self.affinity == other.affinity,
        }
    }
}

/// Returns whether two volumes would have files in common on one node.
fn overlaps(one: &PersistentVolume, other: &PersistentVolume) -> bool {
    let paths = one.directory().map(Path::new).zip(other.directory().map(Path::new));
    one.name() != other.name()
        && paths.is_some_and(|(one, other)| one.starts_with(other) || other.starts_with(one))
}

/// Places the volumes of one command.
pub struct Placer<'a> {
    pub(super) client: &'a HttpsClient,
    nodes: Vec<Arc<Object>>,
    successors: Successors,
    /// Where the volumes that this command has moved were before, by name.
    origins: HashMap<String, Origin>,
}

impl<'a> Placer<'a> {
    /// Reads the cluster's nodes.
    ///
    /// # Errors
    /// If the API server fails.
    pub async fn new(client: &'a HttpsClient) -> Result<Self, VolumeError> {
        Ok(Self {
            client,
            nodes: list_nodes(client).await?,
            successors: Successors::default(),
            origins: HashMap::new(),
        })
    }

    /// Checks that a node can send or receive data.
    ///
    /// # Errors
    /// If it does not exist, or is not ready.
    pub fn check_node(&self, name: &str) -> Result<(), VolumeError> {
        self.ready_node(name).map(drop)
    }

    fn ready_node(&self, name: &str) -> Result<Arc<Object>, VolumeError> {
        let node = self.nodes.iter().find(|node| node.name() == name);
        let node = node.ok_or_else(|| VolumeError::UnknownNode(name.to_owned()))?;

        if !NodeState::decode(node)?.is_ready() {
            return Err(VolumeError::NodeNotReady(name.to_owned()));
        }
        Ok(node.clone())
    }

    /// Chooses a node for a volume that has none.
    async fn successor(&mut self, volume: &PersistentVolume) -> Result<Arc<Object>, VolumeError> {
        let selection = match volume.claim() {
            Some(claim) => pods::Selection::of(self.client, claim).await?,
            None => pods::Selection::default(),
        };
        let rivals = self.rivals(volume).await?;

        let is_taken = |node: &Object| rivals.iter().any(|rival| rival.is_usable_on(node));
        self.successors.choose(&self.nodes, volume, |node| selection.selects(node), is_taken)
    }

    /// Returns the other volumes whose paths overlap with this volume's, and that have never shared its files. A
    /// volume that Orlop has not provisioned keeps its path, which on another node may be somebody else's.
    async fn rivals(&self, volume: &PersistentVolume) -> Result<Vec<PersistentVolume>, VolumeError> {
        if volume.provisioned_on().is_some() {
            return Ok(Vec::new());
        }

        let mut others = list_volumes(self.client).await?;
        others.retain(|other| {
            let origin = self.origins.get(other.name()).cloned().unwrap_or_else(|| Origin::of(other));
            overlaps(volume, other) && !origin.is_shared_with(&Origin::of(volume))
        });
        Ok(others)
    }

    /// Checks that a volume can have its path on a node that it was not on.
    async fn claim_path(&mut self, volume: &PersistentVolume, node: &Object) -> Result<(), VolumeError> {
        let is_arriving = |rival: &PersistentVolume| rival.annotation(RESTORING_ON) == Some(node.name());
        if let Some(rival) =
            self.rivals(volume).await?.iter().find(|it| it.is_usable_on(node) || is_arriving(it))
        {
            return Err(VolumeError::PathTaken {
                volume: rival.name().to_owned(),
                node: node.name().to_owned(),
            });
        }

        self.origins.insert(volume.name().to_owned(), Origin::of(volume));
        Ok(())
    }

    /// Holds the destination's volume, and creates it if necessary. `kept` is the directory that it will get.
    pub(super) async fn hold(
        &mut self,
        destination: Destination,
        options: Options<'_>,
        kept: Option<&Path>,
    ) -> Result<Hold, VolumeError> {
        if let Some(volume) = destination.volume.clone() {
            return self.hold_existing(destination, volume, options).await;
        }

        let template = options.template.ok_or(VolumeError::NoTemplate)?;
        let view = PersistentVolume::from_value(template)?;
        if let Some(released) = destination.released(self.client, &view).await? {
            return self.hold_existing(destination, released, options).await;
        }

        let usable: Vec<&str> =
            self.nodes.iter().filter(|it| view.is_usable_on(it)).map(|it| it.name()).collect();
        let node = match (options.node, usable.as_slice()) {
            (Some(name), _) | (None, &[name]) => self.ready_node(name)?,
            (None, _) => self.successor(&view).await?,
        };

        self.claim_path(&view, &node).await?;

        // A directory that keeps its name is found again if the cluster is later restored to before its deletion.
        let keeps_name = view.provisioned_on().is_none() || kept.is_some();
        let name = match destination.required_name()? {
            Some(name) => name,
            None if keeps_name && get_volume(self.client, view.name()).await?.is_none() => {
                view.name().to_owned()
            }
            None => format!("pvc-{}", uuid::Uuid::new_v4()),
        };

        let directory = kept.and_then(|kept| kept.parent()?.to_str());
        let manifest = destination.manifest(template, &NewVolume { name: &name, node: &node, directory })?;
        let created = volume_api(self.client).create(&manifest).await?;

        let volume = decode_volume(&created)?;
        Ok(Hold { destination, volume, node, former: None, relocates: false, ends_on_failure: false })
    }

    async fn hold_existing(
        &mut self,
        destination: Destination,
        volume: PersistentVolume,
        options: Options<'_>,
    ) -> Result<Hold, VolumeError> {
        let current = match locate(self.client, &self.nodes, &volume).await? {
            Site::Node(name) => Some(self.ready_node(&name)?),
            Site::Gone | Site::Nowhere { .. } => None,
        };
        let interrupted = volume.annotation(RESTORING_ON).and_then(|name| self.ready_node(name).ok());
        let node = match (options.node, current.clone().or(interrupted)) {
            (Some(name), _) => self.ready_node(name)?,
            (None, Some(node)) => node,
            (None, None) => self.successor(&volume).await?,
        };

        // A volume without a node affinity may be usable only on this node now, and have had its data on another.
        let had_other_node = Origin::of(&volume).node.is_some_and(|former| former != node.name());
        let relocates =
            had_other_node || current.as_ref().is_none_or(|current| current.name() != node.name());
        if relocates {
            relocation(&volume, volume.name(), &node, None)?;
            self.claim_path(&volume, &node).await?;
        }

        let mut former = None;
        if let Some(current) = &current {
            let leaves = current.name() != node.name();
            let running = match volume.claim() {
                Some(claim) => pods::wait_until_stopped(self.client, claim, current.name()).await?,
                None => None,
            };

            // The node that receives the data makes these checks itself, and knows whether a container runs.
            if leaves && inspect(self.client, current.name(), volume.name()).await?.has_files() {
                if !options.replace {
                    return Err(VolumeError::NotEmpty(current.name().to_owned()));
                }
                former = Some(current.name().to_owned());
            }
            if let Some(pod) = running.filter(|_| leaves) {
                return Err(VolumeError::InUse(pod));
            }
        }

        self.patch(&volume, json!({"metadata": {"annotations": {RESTORING_ON: node.name()}}})).await?;
        let ends_on_failure = volume.annotation(RESTORING_ON).is_none();
        Ok(Hold { destination, volume, node, former, relocates, ends_on_failure })
    }

    async fn patch(&self, volume: &PersistentVolume, patch: Value) -> Result<(), VolumeError> {
        volume_api(self.client).patch(volume.name(), Patch::merge(patch).if_uid(volume.uid())).await?;
        Ok(())
    }

    /// Ends a hold. `filled` is where the node has put the volume's previous files, or why it has not received the data.
    pub(super) async fn finish(
        &self,
        hold: Hold,
        filled: Result<String, VolumeError>,
    ) -> Result<Placed, VolumeError> {
        let Hold { destination, volume, node, former, .. } = &hold;
        let aside = match filled {
            Ok(aside) => aside,
            Err(error) => {
                if hold.ends_on_failure {
                    // If this fails too, the volume's pods and the doctor report the hold.
                    let _ =
                        self.patch(volume, json!({"metadata": {"annotations": {RESTORING_ON: null}}})).await;
                }
                return Err(error);
            }
        };

        let mut patch =
            if hold.relocates { relocation(volume, volume.name(), node, None)? } else { json!({}) };
        patch["metadata"]["annotations"][RESTORING_ON] = Value::Null;
        if volume.provisioned_on().is_none() {
            patch["metadata"]["annotations"][EXPECTS_DATA] = node.name().into();
        }
        if let Some(reference) =
            destination.reference().filter(|_| destination.is_missing() && hold.is_adopted())
        {
            patch["spec"]["claimRef"] = reference;
        }
        self.patch(volume, patch).await?;

        let mut notes = Vec::new();
        if !aside.is_empty() {
            notes.push(format!("its previous files are in {}:{aside}", node.name()));
        }
        if let Some(former) = former {
            notes.push(self.discard_copy(volume, former).await);
        }
        if let Some(claim) = volume.claim().filter(|_| hold.relocates) {
            let stranded = pods::reschedule(self.client, claim, &self.nodes, node.name()).await?;
            notes.extend(
                stranded
                    .iter()
                    .map(|pod| format!("create the pod {pod} again, because it is on another node")),
            );
        }

        // The provisioner may have been faster, for a PVC whose pod was just created.
        let bound = Destination::find(self.client, &destination.name).await?.volume;
        match bound.filter(|bound| bound.name() != volume.name()) {
            Some(other) => Err(VolumeError::BoundMeanwhile {
                own: volume.name().to_owned(),
                other: other.name().to_owned(),
            }),
            None => Ok(Placed { node: node.name().to_owned(), notes }),
        }
    }

    /// Returns what has become of the files on the node that a volume has left.
    async fn discard_copy(&self, volume: &PersistentVolume, former: &str) -> String {
        let path = volume.directory().unwrap_or_default();

        match self.run(former, &Operation::DiscardVolume { name: volume.name().to_owned() }).await {
            Ok(_) if volume.provisioned_on().is_none() => {
                format!("its files in {former}:{path} were not deleted")
            }
            Ok(_) => format!("{former} treats its earlier files as a deleted volume"),
            Err(error) => format!("its earlier files stay in {former}:{path}: {}", ErrorChain(&error)),
        }
    }

    /// Runs an operation without input.
    async fn run(&self, node: &str, operation: &Operation) -> Result<String, VolumeError> {
        let run = async { Transfer::start(self.client, node, operation).await?.finish().await };
        run.await.map_err(VolumeError::on(node))
    }

    /// Gives a directory that `node` has kept to its destination.
    ///
    /// # Errors
    /// [`VolumeError`]
    pub async fn undelete(
        &mut self,
        destination: Destination,
        node: &str,
        kept: &KeptVolume,
        replace: bool,
    ) -> Result<Placed, VolumeError> {
        if destination.volume.as_ref().is_some_and(|volume| volume.provisioned_on().is_none()) {
            return Err(VolumeError::NotLocalPath);
        }
        let options = Options { node: Some(node), replace, template: Some(&kept.manifest) };
        let hold = self.hold(destination, options, Some(Path::new(&kept.path))).await?;

        let name = hold.volume.name().to_owned();
        let filled =
            self.run(node, &Operation::UndeleteVolume { name, path: kept.path.clone(), replace }).await;
        self.finish(hold, filled).await
    }

    /// Makes a node treat an orphan as a deleted volume.
    ///
    /// # Errors
    /// [`VolumeError`]
    pub async fn discard(&self, node: &str, orphan: &KeptVolume) -> Result<(), VolumeError> {
        let name = Path::new(&orphan.path).file_name().unwrap_or_default().to_string_lossy().into_owned();
        self.run(node, &Operation::DiscardVolume { name }).await.map(drop)
    }

    /// Copies a volume that no pod uses to another node, and moves it there. `replace` is for files that its path has
    /// on that node.
    ///
    /// # Errors
    /// [`VolumeError`]
    pub async fn relocate(
        &mut self,
        destination: Destination,
        to: &str,
        replace: bool,
    ) -> Result<Placed, VolumeError> {
        let volume = destination.volume.as_ref().ok_or(VolumeError::NotBound)?;
        let from = match locate(self.client, &self.nodes, volume).await? {
            Site::Node(from) => Some(from),
            Site::Gone | Site::Nowhere { .. } => None,
        };
        if from.as_deref() == Some(to) && volume.annotation(RESTORING_ON).is_none() {
            return Ok(Placed { node: to.to_owned(), notes: vec!["it was there already".to_owned()] });
        }

        // The other volume would stay behind, on files that are outdated from now on.
        if let Some(from) = from.as_deref().filter(|from| *from != to && volume.provisioned_on().is_none()) {
            let node = self.ready_node(from)?;
            let others = list_volumes(self.client).await?;
            let shares = |other: &&PersistentVolume| {
                overlaps(volume, other)
                    && other.is_usable_on(&node)
                    && Origin::of(other).is_shared_with(&Origin::of(volume))
            };
            if let Some(other) = others.iter().find(shares) {
                return Err(VolumeError::Shared(other.name().to_owned()));
            }
        }

        let mut hold =
            self.hold(destination, Options { node: Some(to), replace: true, template: None }, None).await?;
        let from = match self.source(&hold, from).await {
            Ok(Some(from)) => from,
            Ok(None) => return self.finish(hold, Ok(String::new())).await,
            Err(error) => return self.finish(hold, Err(error)).await,
        };

        // The copy of an interrupted attempt may be complete, or older than the original.
        let replace = replace || hold.volume.annotation(RESTORING_ON) == Some(to);
        let filled = self.copy(hold.volume.name(), &from, to, replace).await;
        hold.former = Some(from);
        self.finish(hold, filled).await
    }

    /// Returns the node to copy a held volume from, or `None` if its data is on the new node already. That is so if a
    /// move is taken back, if that node was renamed, or if a restore of the cluster has undone an earlier move.
    async fn source(&self, hold: &Hold, from: Option<String>) -> Result<Option<String>, VolumeError> {
        let name = hold.volume.name();
        let to = hold.node.name();

        if let Some(from) = from.as_ref().filter(|from| *from != to)
            && inspect(self.client, from, name).await? != VolumeContents::Lost
        {
            return Ok(Some(from.clone()));
        }

        // A `local-path` volume has records of its copies, from which `undelete` lets the user choose.
        let is_own_node = from.as_deref() == Some(to);
        match inspect(self.client, to, name).await? {
            contents if is_own_node && contents.has_files() => Ok(None),
            VolumeContents::OwnFiles if hold.volume.provisioned_on().is_none() => Ok(None),
            _ if from.is_none() => Err(VolumeError::NodeGone),
            _ => Err(VolumeError::NoFiles),
        }
    }

    async fn copy(&self, volume: &str, from: &str, to: &str, replace: bool) -> Result<String, VolumeError> {
        let export = Operation::MoveVolume { name: volume.to_owned() };
        let mut source = Transfer::start(self.client, from, &export).await.map_err(VolumeError::on(from))?;

        // The last part is withheld until the source has confirmed the copy, so that a bad one is never complete.
        let mut part = source.receive().await.map_err(VolumeError::on(from))?.unwrap_or_default();
        let mut next = source.receive().await.map_err(VolumeError::on(from))?;

        let import = Operation::RestoreVolume { name: volume.to_owned(), replace };
        let mut target = Transfer::start(self.client, to, &import).await.map_err(VolumeError::on(to))?;
        while let Some(following) = next {
            target.send(&part).await.map_err(VolumeError::on(to))?;
            part = following;

            next = match target.keep_alive_during(source.receive()).await {
                Ok(next) => next,
                Err(error) => {
                    // The node rejects the truncated archive, and removes what it has extracted.
                    let _ = target.finish().await;
                    return Err(VolumeError::on(from)(error));
                }
            };
        }

        target.send(&part).await.map_err(VolumeError::on(to))?;
        target.finish().await.map_err(VolumeError::on(to))
    }

    /// Returns the volumes whose PVCs were deleted, and that their reclaim policy keeps.
    ///
    /// # Errors
    /// If the API server fails.
    pub async fn retained_volumes(&self) -> Result<Vec<PersistentVolume>, VolumeError> {
        let mut volumes = list_volumes(self.client).await?;
        volumes.retain(|volume| {
            matches!(volume.phase(), Phase::Released | Phase::Failed) && !volume.is_being_reclaimed()
        });
        Ok(volumes)
    }

    /// Reserves a retained volume for its destination again.
    ///
    /// # Errors
    /// [`VolumeError`]
    pub async fn rebind(
        &self,
        destination: &Destination,
        retained: &PersistentVolume,
    ) -> Result<(), VolumeError> {
        if let Some(other) = &destination.volume {
            return Err(VolumeError::HasVolume(other.name().to_owned()));
        }
        self.patch(retained, json!({"spec": {"claimRef": destination.reference()}})).await
    }

    /// Returns the nodes that run another release than this binary, and so may not know an operation.
    #[must_use]
    pub fn nodes_of_other_releases(&self) -> Vec<&str> {
        let own =
            concat!("orlop-", env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"), ".");
        let differs = |node: &&Arc<Object>| {
            // An unreadable Node may be of any release.
            let is_own = |node: NodeState| node.kubelet_version().is_none_or(|version| version.contains(own));
            node.annotation(FOLDER).is_some() && !NodeState::decode(node).is_ok_and(is_own)
        };
        self.nodes.iter().filter(differs).map(|node| node.name()).collect()
    }

    /// Returns whether a directory that `node` lists belongs to the volume of another node, which shares its disk.
    fn is_shared(&self, node: &str, kept: &KeptVolume) -> bool {
        let volume = PersistentVolume::from_value(&kept.manifest).ok();
        let owner = volume.as_ref().and_then(|it| it.annotation(RESTORING_ON).or(it.provisioned_on()));
        owner.is_some_and(|owner| owner != node && self.check_node(owner).is_ok())
    }

    /// Asks each node for the directories that it keeps.
    pub async fn kept_volumes(&self) -> Vec<(String, Result<Vec<KeptVolume>, VolumeError>)> {
        use futures::StreamExt;

        let ask = |node: String| async move {
            let query = async {
                self.check_node(&node)?;
                Transfer::query(self.client, &node, &Operation::ListKeptVolumes)
                    .await
                    .map_err(VolumeError::on(&node))
            };
            let kept = query.await.map(|mut all: Vec<KeptVolume>| {
                all.retain(|kept| !self.is_shared(&node, kept));
                all
            });
            (node, kept)
        };

        let nodes = self.nodes.iter().filter(|node| node.annotation(FOLDER).is_some());
        let names: Vec<String> = nodes.map(|node| node.name().to_owned()).collect();
        futures::stream::iter(names).map(ask).buffered(super::inventory::PARALLEL_NODES).collect().await
    }
}

impl Hold {
    /// Whether the volume existed, but was not reserved for the destination.
    fn is_adopted(&self) -> bool {
        !self.destination.owns(&self.volume)
    }
}
