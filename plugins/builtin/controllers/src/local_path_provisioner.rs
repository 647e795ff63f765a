//! The `local-path-provisioner`, which gives each PVC a directory on the node of its first pod.
//!
//! A namespaced key is a PVC, and any other key is a PV. Labels on the PV tell the node when to create and remove the
//! directory. The memo names the Node that the key needs as input.

use orlop_sdk::apimachinery::local_path::{
    CREATE_ON, FOLDER, KEEP_DELETED, LIMIT_ON, NOT_REPORTED, ORPHANS, PROVISIONER, REMOVE_ON, REMOVED,
};
use orlop_sdk::controller::{Controller, Event, Item, Meta, Plan, Write};
use orlop_sdk::serde_json::json;
use orlop_storage::{
    CLAIMS, Claim, Class, PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER, VOLUMES, Volume,
};

/// The key that is reconciled once at startup. No object can have this name.
const START: &str = "Class";
/// How often a PVC that waits for the operator or for a node is reconciled.
const WAIT_MILLISECONDS: u64 = 2000;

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
        return Ok(reclaim(&volume, &classes, item));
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
        (Some(volume), Some(class))
            if claim.spec.volume_name.is_empty()
                && class.provisioner == PROVISIONER
                && !suits(&volume, &claim) =>
        {
            match node_for(&claim, class) {
                Ok(_) => Plan::write(adapt(&volume, &claim)),
                Err(why) => Plan::write(Write::event(Event::warning("ProvisioningFailed", why))),
            }
        }
        (None, Some(class)) if waits && !meta.is_being_deleted() => match node_for(&claim, class) {
            Ok(None) => Plan::default(),
            Ok(Some(name)) => match existing_data(meta, &item.metas("nodesWithOrphans")) {
                Some(why) => Plan {
                    after_milliseconds: Some(WAIT_MILLISECONDS),
                    ..Plan::write(Write::event(Event::warning("ProvisioningFailed", why)))
                },
                None => with_node(item, name, |node| Plan::write(provision(&claim, class, name, node))),
            },
            Err(why) => Plan::write(Write::event(Event::warning("ProvisioningFailed", why))),
        },
        _ => Plan::default(),
    })
}

/// Returns whether a volume that is reserved for a PVC can be bound to it. A restored one was made for an earlier PVC.
fn suits(volume: &Volume, claim: &Claim) -> bool {
    claim.spec.resources.requests.storage <= volume.spec.capacity.storage
        && claim.spec.access_modes.iter().all(|mode| volume.spec.access_modes.contains(mode))
}

fn adapt(volume: &Volume, claim: &Claim) -> Write {
    let mut spec = json!({"accessModes": claim.spec.access_modes});
    if claim.spec.resources.requests.storage > volume.spec.capacity.storage {
        spec["capacity"] = json!({"storage": claim.spec.resources.requests.storage});
    }
    Write::patch("v1", VOLUMES, &volume.metadata, json!({"spec": spec}))
}

/// Returns why a PVC must not get an empty directory: a node has, or may have, data of a PVC with this name.
fn existing_data(claim: &Meta, nodes: &[Meta]) -> Option<String> {
    let key = format!("{}/{}", claim.namespace, claim.name);
    let lists_claim =
        |node: &&Meta| node.annotation(ORPHANS).is_some_and(|all| all.split(',').any(|it| it == key));
    if let Some(node) = nodes.iter().find(lists_claim) {
        return Some(format!(
            "node {} has data of an earlier PVC with this name: run `orlop volume undelete {key}` to use that data, or \
             `orlop volume discard {key}` to start without it",
            node.name
        ));
    }

    let silent = nodes.iter().find(|node| node.labels.get(ORPHANS).is_some_and(|it| it == NOT_REPORTED))?;
    Some(format!(
        "node {} may have data of this PVC, and has not reported since the cluster was restored: run `orlop doctor`",
        silent.name
    ))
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
    } else if !matches!(class.metadata.annotation(KEEP_DELETED), None | Some("true" | "false")) {
        Err("the StorageClass's annotation orlop.dev/keep-deleted must be \"true\" or \"false\"")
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
    let mut volume = json!({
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
    // The class may be gone by the time that the volume is deleted. A pod's ephemeral volume is meant to end with it.
    let is_ephemeral = claim.metadata.controller().is_some_and(|owner| owner.kind == "Pod");
    if let Some(keeps) = class.metadata.annotation(KEEP_DELETED).or(is_ephemeral.then_some("false")) {
        volume["metadata"]["annotations"][KEEP_DELETED] = keeps.into();
    }

    Write::create("v1", VOLUMES, "", volume)
        .ignoring("AlreadyExists")
        .then(Event::normal("ProvisioningSucceeded", "Successfully provisioned volume {name}"))
        .or_else(Event::warning("ProvisioningFailed", "{error}"))
}

/// Reclaims a PV. The finalizer keeps it until its directory is removed, whether the PVC or the PV was deleted first.
fn reclaim(volume: &Volume, classes: &[Class], item: &Item<'_>) -> Plan {
    let meta = &volume.metadata;
    let let_go = || Write::finalizer("v1", VOLUMES, meta, PROVISIONER, false);
    let label = |node: Option<&str>| {
        let mut patch = json!({"metadata": {"labels": {REMOVE_ON: node}}});
        let class = classes.iter().find(|class| class.metadata.name == volume.class());
        if let Some(keeps) = class.and_then(|class| class.metadata.annotation(KEEP_DELETED)) {
            patch["metadata"]["annotations"] = json!({KEEP_DELETED: keeps});
        }

        Plan::write(Write::patch("v1", VOLUMES, meta, patch).at_revision(meta))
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
