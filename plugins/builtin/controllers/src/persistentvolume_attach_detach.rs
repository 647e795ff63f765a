//! The `persistentvolume-attach-detach-controller`, which attaches CSI volumes to the nodes of their pods and detaches
//! them afterwards.
//!
//! A key is a volume, so one reconciliation sees all its nodes, and a single-node volume is never attached to two. For
//! each node, the memo records since when no pod there needs the volume.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/volume/attachdetach`, `pkg/volume/csi`.

mod node;

use node::Node;
use orlop_sdk::controller::{Controller, Event, Item, Object, Plan, Write};
use orlop_sdk::serde_json::{Value, json};
use orlop_storage::{Claim, Csi, Placed, Pod, Volume};
use sha2::{Digest, Sha256};

const STORAGE: &str = "storage.k8s.io/v1";
const ATTACHMENTS: &str = "volumeattachments";
/// How long an unready node may keep a volume that it still has mounted, in milliseconds.
const UNMOUNT_TIMEOUT: i64 = 6 * 60_000;

type Attachment = Object<Placed>;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct AttachDetach;

impl Controller for AttachDetach {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        plan(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("persistentvolume_attach_detach/manifest.json");

/// One volume, and the pods that need it attached.
struct Wanted<'a> {
    name: &'a str,
    csi: &'a Csi,
    pods: Vec<Pod>,
}

fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let mut plan = Plan::default();
    let Some(volume) = item.object::<Volume>()? else { return Ok(plan) };
    let Some(csi) = &volume.spec.csi else { return Ok(plan) };
    if item.first::<Value>("driver")?.is_some_and(|driver| driver["spec"]["attachRequired"] == false) {
        return Ok(plan);
    }
    let name = &volume.metadata.name;
    let is_bound = item.first::<Claim>("claim")?.is_some_and(|claim| {
        claim.status.phase == "Bound" && claim.spec.volume_name == *name && volume.is_for(&claim.metadata)
    });
    let mut pods: Vec<Pod> = item.input("pods")?;
    pods.retain(|pod| is_bound && !pod.is_terminated() && !pod.spec.node_name.is_empty());
    let wanted = Wanted { name, csi, pods };
    let (attachments, nodes): (Vec<Attachment>, Vec<Node>) =
        (item.input("attachments")?, item.input("nodes")?);
    for attachment in &attachments {
        let at = attachment.spec.node_name.as_str();
        match nodes.iter().find(|node| node.metadata.name == at) {
            Some(node) if !node.is_managed() => {}
            Some(node) if wanted.on(at).next().is_some() => {
                plan.writes.extend(wanted.report(attachment, node))
            }
            node => {
                let since = item.memo[at].as_i64().unwrap_or(now);
                if node.is_some_and(|node| node.holds(csi, now - since >= UNMOUNT_TIMEOUT)) {
                    plan.memo[at] = since.into();
                    plan.look_again((since + UNMOUNT_TIMEOUT - now).max(30_000));
                    continue;
                }
                // Update the node's status first. This fails if the node has started to use the volume in the
                // meantime.
                plan.writes.extend(node.and_then(|node| node.report(csi, false)));
                if !attachment.metadata.is_being_deleted() {
                    plan.writes.push(Write::delete(STORAGE, ATTACHMENTS, &attachment.metadata));
                }
            }
        }
    }
    let is_shared = volume.spec.access_modes.iter().any(|mode| mode.ends_with("Many"));
    let mut taken: Vec<&str> = attachments.iter().map(|one| one.spec.node_name.as_str()).collect();
    let nodes: Vec<Node> = item.input("nodesOfPods")?;
    for at in nodes.iter().filter(|node| node.is_managed()).map(|node| node.metadata.name.as_str()) {
        if taken.contains(&at) || wanted.on(at).next().is_none() {
            continue;
        }
        if is_shared || taken.is_empty() {
            plan.writes.push(wanted.attach(at));
            taken.push(at);
        } else {
            plan.writes.extend(wanted.refuse(at, &taken));
        }
    }
    // A node that does not exist yet has no attachment that would trigger this key.
    if wanted.pods.iter().any(|pod| !taken.contains(&pod.spec.node_name.as_str())) {
        plan.look_again(30_000);
    }
    Ok(plan)
}

impl Wanted<'_> {
    fn on<'s>(&'s self, node: &'s str) -> impl Iterator<Item = &'s Pod> {
        self.pods.iter().filter(move |pod| pod.spec.node_name == node)
    }

    fn pod_events(&self, node: &str, event: &Event) -> Vec<Write> {
        self.on(node).map(|pod| Write::event(event.clone().about("v1", "Pod", &pod.metadata))).collect()
    }

    /// Creates the VolumeAttachment, with the name under which kubelets look it up.
    fn attach(&self, node: &str) -> Write {
        let Csi { driver, volume_handle } = self.csi;
        let name = format!("csi-{}", hex::encode(Sha256::digest(format!("{volume_handle}{driver}{node}"))));
        let body = json!({"apiVersion": STORAGE, "kind": "VolumeAttachment", "metadata": {"name": name},
            "spec": {"attacher": driver, "nodeName": node, "source": {"persistentVolumeName": self.name}}});
        Write::create(STORAGE, ATTACHMENTS, "", body).ignoring("AlreadyExists")
    }

    /// Reports the driver's result in the node's status and in events on its pods.
    fn report(&self, attachment: &Attachment, node: &Node) -> Vec<Write> {
        let (volume, at) = (self.name, &node.metadata.name);
        let is_attached = attachment.status["attached"] == true && !attachment.metadata.is_being_deleted();
        let mut writes: Vec<Write> = node.report(self.csi, is_attached).into_iter().collect();
        if is_attached && !writes.is_empty() {
            let message = format!("AttachVolume.Attach succeeded for volume {volume:?} ");
            writes.extend(self.pod_events(at, &Event::normal("SuccessfulAttachVolume", message)));
        } else if let (false, Some(why)) = (is_attached, attachment.status["attachError"]["message"].as_str())
        {
            let message = format!("AttachVolume.Attach failed for volume {volume:?} : {why}");
            writes.extend(self.pod_events(at, &Event::warning("FailedAttachVolume", message)));
        }
        writes
    }

    fn refuse(&self, node: &str, taken: &[&str]) -> Vec<Write> {
        let users: Vec<&str> =
            taken.iter().flat_map(|at| self.on(at)).map(|pod| pod.metadata.name.as_str()).collect();
        let why = if users.is_empty() {
            "exclusively attached to one node and can't be attached to another".to_owned()
        } else {
            format!("used by pod(s) {}", users.join(", "))
        };
        let message = format!("Multi-Attach error for volume {:?} Volume is already {why}", self.name);
        self.pod_events(node, &Event::warning("FailedAttachVolume", message))
    }
}
