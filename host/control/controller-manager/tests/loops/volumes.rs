//! Binding, provisioning, attaching and releasing volumes.

use crate::harness::{Cluster, plugin};
use orlop_apimachinery::patch::merge_patch;
use orlop_builtin_controllers::ephemeral_volume as ephemeral;
use orlop_builtin_controllers::local_path_provisioner as local_path;
use orlop_builtin_controllers::persistentvolume_attach_detach as attach;
use orlop_builtin_controllers::persistentvolume_binder as binder;
use orlop_builtin_controllers::persistentvolume_expander as expander;
use orlop_builtin_controllers::volumeattributesclass_protection as attributes;
use orlop_testkit::MemoryApi;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const CLAIM: &str = "persistentvolumeclaims/c";
const VOLUME: &str = "persistentvolumes/v";
const PHASE: &str = "/status/phase";

fn start() -> Cluster {
    let specs = vec![
        plugin::<binder::PersistentVolumeBinder>(binder::MANIFEST, "{}"),
        plugin::<attach::AttachDetach>(attach::MANIFEST, "{}"),
        plugin::<expander::PersistentVolumeExpander>(expander::MANIFEST, "{}"),
        plugin::<ephemeral::EphemeralVolume>(ephemeral::MANIFEST, "{}"),
        plugin::<attributes::VolumeAttributesClassProtection>(attributes::MANIFEST, "{}"),
    ];
    Cluster::over(MemoryApi::new(), specs, false)
}

fn pending(mut spec: Value, more: Value) -> Value {
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    merge_patch(&mut spec, &more);
    json!({"spec": spec, "status": {"phase": "Pending"}})
}

fn volume(size: &str, more: Value) -> Value {
    pending(json!({"capacity": {"storage": size}}), more)
}

fn claim(size: &str, more: Value) -> Value {
    pending(json!({"resources": {"requests": {"storage": size}}}), more)
}

#[tokio::test]
async fn a_claim_gets_the_smallest_volume_that_suits_and_no_other_claim_gets_its_data() {
    let c = start();
    for (name, size, more) in [
        ("small", "1Gi", json!({})),
        ("large", "9Gi", json!({})),
        ("block", "2Gi", json!({"volumeMode": "Block"})),
        ("fast", "2Gi", json!({"storageClassName": "fast"})),
        ("read", "2Gi", json!({"accessModes": ["ReadOnlyMany"]})),
        ("kept", "2Gi", json!({"claimRef": {"namespace": "other", "name": "c"}})),
        ("v", "3Gi", json!({})),
    ] {
        c.set(&format!("persistentvolumes/{name}"), volume(size, more));
        c.becomes(&format!("persistentvolumes/{name}"), PHASE, "Available").await;
    }
    c.set(CLAIM, claim("2Gi", json!({})));
    c.becomes(CLAIM, "/status/capacity/storage", "3Gi").await;
    assert_eq!([c.get(CLAIM, "/spec/volumeName"), c.get(VOLUME, PHASE)], ["v", "Bound"]);
    c.set(CLAIM, json!({"spec": {"resources": {"requests": {"storage": "4Gi"}}}}));
    c.await_event("ExternalExpanding", "waiting for an external controller").await;

    c.delete(CLAIM).await;
    c.set(CLAIM, claim("2Gi", json!({"volumeName": "v"})));
    c.becomes(VOLUME, PHASE, "Released").await;
    c.await_event("FailedBinding", "already bound to a different claim").await;
    c.set(VOLUME, json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}));
    c.becomes(VOLUME, PHASE, "Failed").await;
    c.set(VOLUME, json!({"spec": {"claimRef": null}}));
    c.becomes(CLAIM, PHASE, "Bound").await;
    c.delete(VOLUME).await;
    c.becomes(CLAIM, PHASE, "Lost").await;
    c.set("persistentvolumeclaims/d", claim("2Gi", json!({"volumeName": "small"})));
    c.await_event("VolumeMismatch", "requested PV is too small").await;
    c.stop().await;
}

#[tokio::test]
async fn claims_that_come_at_once_get_a_volume_each() {
    let c = start();
    let claims: Vec<String> = (0..20).map(|i| format!("persistentvolumeclaims/c{i}")).collect();
    claims.iter().for_each(|at| c.set(at, claim("1Gi", json!({}))));
    c.await_event("FailedBinding", "no persistent volumes available").await;
    (0..20).for_each(|i| c.set(&format!("persistentvolumes/v{i}"), volume("1Gi", json!({}))));
    let mut volumes = BTreeSet::new();
    for at in &claims {
        c.becomes(at, PHASE, "Bound").await;
        assert!(volumes.insert(c.get(at, "/spec/volumeName").to_string()));
    }
    c.stop().await;
}

#[tokio::test]
async fn a_directory_is_provisioned_on_the_selected_node_and_its_volume_stays_until_cleanup() {
    const SELECTED: &str = "/metadata/annotations/volume.kubernetes.io~1selected-node";
    let c = start();
    c.set(CLAIM, claim("1Gi", json!({})));
    c.manager.apply(plugin::<local_path::LocalPathProvisioner>(local_path::MANIFEST, "{}"));
    c.becomes(CLAIM, "/spec/storageClassName", "local-path").await;
    c.await_event("WaitForFirstConsumer", "waiting for first consumer").await;
    let selected = json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": "a"}}});
    c.set("nodes/a", json!({}));
    c.set(CLAIM, selected.clone());
    c.await_event("ProvisioningFailed", "node a has no directory").await;
    c.becomes(CLAIM, SELECTED, ()).await;
    c.set("nodes/a", json!({"metadata": {"annotations": {"orlop.dev/local-path-folder": "/v"}}}));
    c.set(CLAIM, selected);
    c.becomes(CLAIM, PHASE, "Bound").await;
    let made = format!("persistentvolumes/{}", c.get(CLAIM, "/spec/volumeName").as_str().unwrap());
    c.delete(CLAIM).await;
    for (policy, asked) in [("Delete", Some("a")), ("Retain", None), ("Delete", Some("a"))] {
        c.set(&made, json!({"spec": {"persistentVolumeReclaimPolicy": policy}}));
        c.becomes(&made, "/metadata/labels/orlop.dev~1remove-on", asked).await;
    }
    c.set(&made, json!({"status": {"reason": "Removed"}}));
    c.becomes(&made, "", ()).await;
    c.stop().await;
}

#[tokio::test]
async fn a_claim_gets_no_empty_directory_while_a_node_may_have_its_data() {
    const ORPHANS: &str = "orlop/orphaned-volumes";
    let c = start();
    c.set("nodes/a", json!({"metadata": {"annotations": {"orlop.dev/local-path-folder": "/v"}}}));
    c.set("nodes/b", json!({"metadata": {"labels": {ORPHANS: "unknown"}}}));
    c.set(CLAIM, claim("1Gi", json!({})));
    c.manager.apply(plugin::<local_path::LocalPathProvisioner>(local_path::MANIFEST, "{}"));
    c.becomes(CLAIM, "/spec/storageClassName", "local-path").await;

    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true});
    let annotations = json!({"volume.kubernetes.io/selected-node": "a"});
    c.set(CLAIM, json!({"metadata": {"annotations": annotations, "ownerReferences": [owner]}}));
    c.await_event("ProvisioningFailed", "node b may have data").await;

    let own = format!("{}/c", c.get(CLAIM, "/metadata/namespace").as_str().unwrap());
    let report =
        |claims: &str| json!({"metadata": {"labels": {ORPHANS: "true"}, "annotations": {ORPHANS: claims}}});
    c.set("nodes/b", report(&format!("other/c,{own}")));
    c.await_event("ProvisioningFailed", "orlop volume undelete").await;
    assert!(c.get(CLAIM, "/spec/volumeName").is_null());

    c.set("nodes/b", report("other/c"));
    c.becomes(CLAIM, PHASE, "Bound").await;

    // The volume of a pod's own PVC is erased with it.
    let made = format!("persistentvolumes/{}", c.get(CLAIM, "/spec/volumeName").as_str().unwrap());
    assert_eq!(c.get(&made, "/metadata/annotations/orlop.dev~1keep-deleted"), "false");
    c.stop().await;
}

#[tokio::test]
async fn a_disk_is_attached_to_another_node_only_after_it_is_detached() {
    // By `printf disk-1csi.example.coma | sha256sum`.
    const ON_A: &str =
        "volumeattachments/csi-5c3950f21f385e14888c2fb73e7ae02e5210f352b3d3ca62edd6a8e4e2471eb6";
    const ON_B: &str =
        "volumeattachments/csi-95952cf22440ef81be107132c7e62bbe1df33dd33873c3004553ce68086dfd85";
    const DISK: &str = "kubernetes.io/csi/csi.example.com^disk-1";
    let c = start();
    let managed = json!({"metadata": {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}});
    c.set("nodes/a", managed.clone());
    c.set("nodes/b", managed);
    c.set(VOLUME, volume("1Gi", json!({"csi": {"driver": "csi.example.com", "volumeHandle": "disk-1"}})));
    c.set(CLAIM, claim("1Gi", json!({})));
    let on = |node| json!({"spec": {"nodeName": node, "volumes": [{"name": "x", "persistentVolumeClaim": {"claimName": "c"}}]}});
    c.set("pods/one", on("a"));
    c.becomes(ON_A, "/spec/source/persistentVolumeName", "v").await;
    c.set(ON_A, json!({"status": {"attachError": {"message": "busy"}}}));
    c.await_event("FailedAttachVolume", "busy").await;
    c.set(ON_A, json!({"status": {"attached": true, "attachError": null}}));
    c.becomes("nodes/a", "/status/volumesAttached/0/name", DISK).await;
    c.set("nodes/a", json!({"status": {"volumesInUse": [DISK]}}));
    c.set("pods/two", on("b"));
    c.await_event("FailedAttachVolume", "already used by pod(s) one").await;
    c.delete("pods/one").await;
    c.await_event("FailedAttachVolume", "exclusively attached").await;
    assert!(c.get(ON_A, "").is_object() && c.get(ON_B, "").is_null());
    c.set("nodes/a", json!({"spec": {"taints": [{"key": "node.kubernetes.io/out-of-service"}]}}));
    c.becomes(ON_B, "/spec/nodeName", "b").await;
    assert!(c.get(ON_A, "").is_null() && c.get("nodes/a", "/status/volumesAttached/0").is_null());
    c.set("pods/two", json!({"status": {"phase": "Succeeded"}}));
    c.becomes(ON_B, "", ()).await;
    c.stop().await;
}

#[tokio::test]
async fn a_pod_brings_its_own_claim_which_keeps_its_attributes() {
    const OWN: &str = "persistentvolumeclaims/p-x";
    const CLASS: &str = "volumeattributesclasses/gold";
    let c = start();
    c.set(CLASS, json!({}));
    c.becomes(CLASS, "/metadata/finalizers/0", "kubernetes.io/vac-protection").await;
    c.set(OWN, claim("1Gi", json!({})));
    let template = claim("2Gi", json!({"volumeAttributesClassName": "gold"}));
    c.set(
        "pods/p",
        json!({"spec": {"volumes": [{"name": "x", "ephemeral": {"volumeClaimTemplate": template}}]}}),
    );
    c.await_event("FailedBinding", "pod is not owner").await;
    c.delete(OWN).await;
    c.becomes(OWN, "/metadata/ownerReferences/0/uid", c.get("pods/p", "/metadata/uid")).await;
    c.becomes(OWN, PHASE, "Pending").await;
    c.delete(CLASS).await;
    c.set("volumeattributesclasses/later", json!({}));
    c.becomes("volumeattributesclasses/later", "/metadata/finalizers/0", "kubernetes.io/vac-protection")
        .await;
    assert!(c.get(CLASS, "").is_object());
    c.set(OWN, json!({"spec": {"volumeAttributesClassName": "later"}}));
    c.becomes(CLASS, "", ()).await;
    c.stop().await;
}
