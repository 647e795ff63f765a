//! The `local-path-provisioner`, which gives each PVC a directory on the node of its first pod.
//!
//! A namespaced key is a PVC, and any other key is a PV. Labels on the PV tell the node when to create and remove the
//! directory. The memo names the Node that the key needs as input.

use orlop_sdk::apimachinery::local_path::{CREATE_ON, FOLDER, LIMIT_ON, PROVISIONER, REMOVE_ON, REMOVED};
use orlop_sdk::controller::{Controller, Event, Item, Meta, Plan, Write};
use orlop_sdk::serde_json::json;
use orlop_storage::{
    CLAIMS, Claim, Class, PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER, VOLUMES, Volume,
};

/// The key that is reconciled once at startup. No object can have this name.
const START: &str = "Class";

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct LocalPathProvisioner;

impl Controller for LocalPathProvisioner {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("local_path_provisioner/manifest.json");

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let classes: Vec<Class> = item.input("classes")?;
    if item.key.name == START {
        return Ok(Plan::writes(first_class(&classes).into_iter().collect()));
    }
    let is_ours = |volume: &Volume| volume.metadata.annotation(PROVISIONED_BY) == Some(PROVISIONER);
    if let Some(volume) = item.first("volume")?.filter(is_ours) {
        return Ok(reclaim(&volume, item));
    }
    let Some(claim) = item.object::<Claim>()? else { return Ok(Plan::default()) };
    let meta = &claim.metadata;
    let made = item.input("made")?.into_iter().find(|volume| is_ours(volume) && volume.is_for(meta));
    let class = classes.iter().find(|class| claim.class() == Some(&class.metadata.name));
    let waits =
        meta.annotation(STORAGE_PROVISIONER) == Some(PROVISIONER) && claim.spec.volume_name.is_empty();
    Ok(match (made, class) {
        (Some(volume), _) if claim.grows() => {
            let size = json!({"capacity": {"storage": claim.spec.resources.requests.storage}});
            let done = Event::normal("VolumeResizeSuccessful", "Resize volume succeeded");
            Plan::writes(vec![
                Write::patch("v1", VOLUMES, &volume.metadata, json!({"spec": size})),
                Write::patch("v1", CLAIMS, meta, json!({"status": size})).subresource("status").then(done),
            ])
        }
        (None, Some(class)) if waits && !meta.is_being_deleted() => match node_for(&claim, class) {
            Ok(None) => Plan::default(),
            Ok(Some(name)) => with_node(item, name, |node| Plan::write(provision(&claim, class, name, node))),
            Err(why) => Plan::write(Write::event(Event::warning("ProvisioningFailed", why))),
        },
        _ => Plan::default(),
    })
}

/// Requests the named Node as input, and calls `decide` once it has been looked up.
fn with_node(item: &Item<'_>, name: &str, decide: impl FnOnce(Option<&Meta>) -> Plan) -> Plan {
    let plan = if item.memo["node"] == name {
        decide(item.metas("node").first())
    } else {
        Plan { after_milliseconds: Some(1), ..Plan::default() }
    };
    Plan { memo: json!({"node": name}), ..plan }
}

/// Creates a StorageClass for this provisioner if there is none. It becomes the default unless the cluster already has
/// one.
fn first_class(classes: &[Class]) -> Option<Write> {
    let is_default = !classes.iter().any(Class::is_default);
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "local-path", "annotations": {orlop_storage::IS_DEFAULT: is_default.to_string()}},
        "provisioner": PROVISIONER, "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
        "allowedTopologies": [{"matchLabelExpressions": [{"key": PROVISIONER, "values": ["true"]}]}],
    });
    let create = Write::create("storage.k8s.io/v1", "storageclasses", "", class).ignoring("AlreadyExists");
    classes.iter().all(|class| class.provisioner != PROVISIONER).then_some(create)
}

/// Returns the node for a PVC's directory once the scheduler has selected one, or the reason that a directory cannot
/// satisfy the PVC.
fn node_for<'c>(claim: &'c Claim, class: &Class) -> Result<Option<&'c str>, &'static str> {
    let spec = &claim.spec;
    if spec.access_modes.iter().any(|mode| mode.ends_with("Many")) {
        Err(
            "a local directory cannot be shared between nodes: request ReadWriteOnce, or use another StorageClass",
        )
    } else if spec.volume_mode == "Block" {
        Err(
            "a local directory is not a block device: request volumeMode Filesystem, or use another StorageClass",
        )
    } else if !spec.selector.is_null()
        || !spec.data_source_ref.is_null()
        || !spec.volume_attributes_class_name.is_empty()
    {
        Err(
            "a new directory has no labels, data or attributes: remove selector, dataSource and volumeAttributesClassName",
        )
    } else if !class.parameters.is_empty() {
        Err("this provisioner takes no parameters: create the StorageClass without them")
    } else if class.volume_binding_mode != "WaitForFirstConsumer" {
        Err("no node will be selected: the StorageClass needs volumeBindingMode WaitForFirstConsumer")
    } else {
        Ok(claim.metadata.annotation(SELECTED_NODE))
    }
}

fn provision(claim: &Claim, class: &Class, at: &str, node: Option<&Meta>) -> Write {
    let Some(directory) = node.and_then(|node| node.annotation(FOLDER)) else {
        // The scheduler then chooses again.
        let again = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
        let why = format!(
            "node {at} has no directory for volumes: upgrade it, or keep the pod off it with a node selector"
        );
        return Write::patch("v1", CLAIMS, &claim.metadata, again)
            .then(Event::warning("ProvisioningFailed", why));
    };
    let name = format!("pvc-{}", claim.metadata.uid);
    let here = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [at]});
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": name, "labels": {CREATE_ON: at, LIMIT_ON: at}, "finalizers": [PROVISIONER],
            "annotations": {PROVISIONED_BY: PROVISIONER, SELECTED_NODE: at},
        },
        "spec": {
            "accessModes": claim.spec.access_modes, "capacity": {"storage": claim.spec.resources.requests.storage},
            "claimRef": claim.reference(), "local": {"path": format!("{directory}/{name}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
            "persistentVolumeReclaimPolicy": class.reclaim_policy, "storageClassName": class.metadata.name,
        },
    });
    Write::create("v1", VOLUMES, "", volume)
        .ignoring("AlreadyExists")
        .then(Event::normal("ProvisioningSucceeded", "Successfully provisioned volume {name}"))
        .or_else(Event::warning("ProvisioningFailed", "{error}"))
}

/// Reclaims a PV. The finalizer keeps it until its directory is removed, whether the PVC or the PV was deleted first.
fn reclaim(volume: &Volume, item: &Item<'_>) -> Plan {
    let meta = &volume.metadata;
    let let_go = || Write::finalizer("v1", VOLUMES, meta, PROVISIONER, false);
    let label = |node: Option<&str>| {
        let write = Write::patch("v1", VOLUMES, meta, json!({"metadata": {"labels": {REMOVE_ON: node}}}));
        Plan::write(write.at_revision(meta))
    };
    let is_asked = meta.labels.contains_key(REMOVE_ON);
    if volume.status.phase != "Released" || volume.spec.persistent_volume_reclaim_policy != "Delete" {
        if is_asked {
            // The removal was cancelled while the node was offline.
            return label(None);
        }
        let leaves =
            meta.is_being_deleted() && volume.status.phase != "Bound" && meta.has_finalizer(PROVISIONER);
        return Plan::writes(leaves.then(let_go).into_iter().collect());
    }
    let at = meta.annotation(SELECTED_NODE).unwrap_or_default();
    with_node(item, at, |node| match node {
        Some(_) if !is_asked => label(Some(at)),
        // Wait until the node confirms the removal or leaves the cluster.
        Some(_) if volume.status.reason != REMOVED => {
            Plan { after_milliseconds: Some(30_000), ..Plan::default() }
        }
        _ => Plan::writes(vec![let_go(), Write::delete("v1", VOLUMES, meta)]),
    })
}
