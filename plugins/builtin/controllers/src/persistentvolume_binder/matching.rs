//! Matches PVs to PVCs.

use orlop_sdk::apimachinery::Selector;
use orlop_storage::{Claim, Volume};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

pub(crate) fn is_same_mode(volume: &Volume, claim: &Claim) -> bool {
    (volume.spec.volume_mode == "Block") == (claim.spec.volume_mode == "Block")
}

/// Returns the reason that a PV does not satisfy a PVC. The class of a PV that is reserved for the PVC is ignored.
pub(crate) fn mismatch(volume: &Volume, claim: &Claim) -> Option<String> {
    let why = if volume.metadata.is_being_deleted() {
        return Some(format!("the volume is marked for deletion {:?}", volume.metadata.name));
    } else if volume.spec.capacity.storage < claim.spec.resources.requests.storage {
        "requested PV is too small"
    } else if volume.class() != claim.class().unwrap_or_default() && !volume.is_for(&claim.metadata) {
        "storageClassName does not match"
    } else if volume.spec.volume_attributes_class_name != claim.spec.volume_attributes_class_name {
        "volumeAttributesClassName does not match"
    } else if !is_same_mode(volume, claim) {
        "incompatible volumeMode"
    } else if !claim.spec.access_modes.iter().all(|mode| volume.spec.access_modes.contains(mode)) {
        "incompatible accessMode"
    } else {
        return None;
    };
    Some(why.to_owned())
}

/// Returns the smallest matching free PV among those with the fewest access modes. Each PVC breaks ties differently, so
/// that concurrent PVCs do not all choose the same PV.
pub(crate) fn best(volumes: Vec<Volume>, claim: &Claim) -> Result<Option<Volume>, String> {
    let selector = match &claim.spec.selector {
        none if none.is_null() => Selector::everything(),
        selector => Selector::from_label_selector(selector).map_err(|e| e.to_string())?,
    };
    let suits = |volume: &Volume| {
        volume.spec.claim_ref.is_none()
            && mismatch(volume, claim).is_none()
            && selector.matches(&volume.metadata.label_pairs())
    };
    Ok(volumes.into_iter().filter(suits).min_by_key(|volume| {
        let lot =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((&claim.metadata.uid, &volume.metadata.name));
        (volume.spec.access_modes.len(), volume.spec.capacity.storage, lot)
    }))
}
