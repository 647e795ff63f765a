//! Constraints on volume sources in pods and PersistentVolumes.

use super::Rule::{Between, Format, OneOf, Required, Unique, With};
use super::{DRIVER, LABEL, SUBDOMAIN, Table, unless};
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const TABLE: Table = &[
    ("AWSElasticBlockStoreVolumeSource PortworxVolumeSource", "volumeID", &[Required]),
    ("AzureDiskVolumeSource", "diskName diskURI", &[Required]),
    ("AzureFileVolumeSource AzureFilePersistentVolumeSource", "secretName shareName", &[Required]),
    ("CephFSVolumeSource CephFSPersistentVolumeSource", "monitors", &[Required]),
    ("CinderVolumeSource CinderPersistentVolumeSource", "volumeID", &[Required]),
    ("CSIVolumeSource CSIPersistentVolumeSource", "driver", DRIVER),
    (
        "CSIVolumeSource",
        "nodePublishSecretRef",
        &[With(|to, path, errors| Required.check(&to["name"], &path.child("name"), errors))],
    ),
    ("CSIPersistentVolumeSource", "controllerExpandSecretRef controllerPublishSecretRef", &[With(secret)]),
    ("CSIPersistentVolumeSource", "nodeExpandSecretRef nodePublishSecretRef", &[With(secret)]),
    ("FCVolumeSource", "", &[With(fibre_channel)]),
    ("FCVolumeSource ISCSIVolumeSource ISCSIPersistentVolumeSource", "lun", &[Between(0, 255)]),
    ("FlexVolumeSource FlexPersistentVolumeSource", "driver", &[Required]),
    ("GCEPersistentDiskVolumeSource", "pdName", &[Required]),
    ("GitRepoVolumeSource", "repository", &[Required]),
    ("GlusterfsVolumeSource GlusterfsPersistentVolumeSource", "endpoints path", &[Required]),
    (
        "HostPathVolumeSource",
        "type",
        &[OneOf(&[
            "",
            "BlockDevice",
            "CharDevice",
            "Directory",
            "DirectoryOrCreate",
            "File",
            "FileOrCreate",
            "Socket",
        ])],
    ),
    ("ISCSIVolumeSource ISCSIPersistentVolumeSource", "", &[With(iscsi)]),
    ("ISCSIVolumeSource ISCSIPersistentVolumeSource", "iqn targetPortal", &[Required]),
    (
        "NFSVolumeSource",
        "path",
        &[Required, Format(|path| unless(path.starts_with('/'), "must be an absolute path"))],
    ),
    ("NFSVolumeSource", "server", &[Required]),
    ("PersistentVolumeSpec", "", &[With(attributes)]),
    ("PhotonPersistentDiskVolumeSource", "pdID", &[Required]),
    ("ProjectedVolumeSource", "", &[With(projected)]),
    ("QuobyteVolumeSource", "registry volume", &[Required]),
    ("RBDVolumeSource RBDPersistentVolumeSource", "image monitors", &[Required]),
    ("ScaleIOVolumeSource ScaleIOPersistentVolumeSource", "gateway system volumeName", &[Required]),
    ("ServiceAccountTokenProjection", "path", &[With(relative)]),
    ("StorageOSVolumeSource StorageOSPersistentVolumeSource", "volumeName", &[Required]),
    ("TopologySelectorLabelRequirement", "values", &[Unique(None)]),
    ("TopologySelectorTerm", "matchLabelExpressions", &[Required, Unique(Some("key"))]),
    ("VsphereVirtualDiskVolumeSource", "volumePath", &[Required]),
];

pub(super) fn relative(target: &Value, path: &Path, errors: &mut Vec<Cause>) {
    crate::core::pod_spec::environment::relative_path(text(target, &[]), path, errors);
}

fn secret(reference: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (key, rule) in [("name", SUBDOMAIN), ("namespace", LABEL)] {
        let rule = if text(reference, &[key]).is_empty() { Required } else { rule };
        rule.check(&reference[key], &path.child(key), errors);
    }
}

fn fibre_channel(source: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let at = path.child("targetWWNs");
    match (source.get("targetWWNs"), source.get("wwids")) {
        (None, None) => errors.push(required(&at, "must specify either targetWWNs or wwids, but not both")),
        (Some(targets), Some(_)) => errors.push(invalid(
            &at,
            targets.clone(),
            "targetWWNs and wwids can not be specified simultaneously",
        )),
        (Some(_), None) if source["lun"].is_null() => {
            errors.push(required(&path.child("lun"), "lun is required if targetWWNs is specified"))
        }
        _ => {}
    }
}

fn iscsi(source: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for key in ["iqn", "initiatorName"] {
        let name = text(source, &[key]);
        if !name.is_empty() && !["iqn", "eui", "naa"].iter().any(|kind| name.starts_with(kind)) {
            errors.push(invalid(
                &path.child(key),
                name,
                "must be valid format starting with iqn, eui, or naa",
            ));
        }
    }
    if source["chapAuthDiscovery"] == true || source["chapAuthSession"] == true {
        Required.check(&source["secretRef"], &path.child("secretRef"), errors);
    }
}

fn attributes(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if spec.get("volumeAttributesClassName").is_some() && spec.get("csi").is_none() {
        errors.push(required(&path.child("csi"), "has to be specified when using volumeAttributesClassName"));
    }
}

fn projected(volume: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let sources =
        items(volume, &["sources"]).iter().filter_map(Value::as_object).flat_map(|source| source.values());
    let files = sources.flat_map(|source| items(source, &["items"])).map(|item| text(item, &["path"]));
    let mut seen = BTreeSet::new();
    errors.extend(
        files
            .filter(|file| !seen.insert(*file))
            .map(|file| invalid(path, file, "conflicting duplicate paths")),
    );
}
