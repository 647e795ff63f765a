//! Applies CDI container edits to an OCI specification.

use super::CdiError;
use super::spec::{DeviceNode, Edits, Mount};
use crate::spec::set_variable;
use nix::sys::stat::{major, minor};
use serde_json::{Value, json};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::{fs, io};

pub(super) fn apply(edits: &Edits, oci: &mut Value) -> Result<(), CdiError> {
    if !edits.net_devices.is_empty() {
        return Err(CdiError::Unsupported("netDevices"));
    }
    if let Some(rdt) = &edits.intel_rdt {
        if rdt.needs_version_1_1() {
            return Err(CdiError::Unsupported("intelRdt.schemata or intelRdt.enableMonitoring"));
        }
        oci["linux"]["intelRdt"] = without_nulls(json!(rdt));
    }
    for (name, value) in edits.env.iter().filter_map(|entry| entry.split_once('=')) {
        set_variable(oci, name, value);
    }
    edits.device_nodes.iter().try_for_each(|node| add_device(node, oci))?;
    add_mounts(&edits.mounts, &mut oci["mounts"]);
    for hook in &edits.hooks {
        append(&mut oci["hooks"][&hook.hook_name], without_nulls(json!(hook)), |_| false);
    }
    for gid in edits.additional_gids.iter().filter(|gid| **gid != 0) {
        append(&mut oci["process"]["user"]["additionalGids"], json!(gid), |old| old == gid);
    }
    Ok(())
}

/// Appends to a list that may be missing, and removes the items that the new one replaces.
fn append(list: &mut Value, item: Value, replaces: impl Fn(&Value) -> bool) {
    match list {
        Value::Array(items) => {
            items.retain(|old| !replaces(old));
            items.push(item);
        }
        _ => *list = json!([item]),
    }
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

fn add_mounts(mounts: &[Mount], list: &mut Value) {
    for Mount { host_path, container_path, options, r#type: kind } in mounts {
        // The mounts of a pod with a user namespace are ID-mapped by their type.
        let kind =
            if options.iter().any(|option| option == "bind" || option == "rbind") { "bind" } else { kind };
        let mount =
            json!({"destination": container_path, "source": host_path, "type": kind, "options": options});
        append(list, mount, |old| old["destination"] == *container_path);
    }
    if let Some(all) = list.as_array_mut().filter(|_| !mounts.is_empty()) {
        all.sort_by_key(|mount| {
            Path::new(mount["destination"].as_str().unwrap_or_default()).components().count()
        });
    }
}

/// Returns the type of a device node, and its metadata.
fn inspect(path: &str, expected: &str) -> io::Result<(&'static str, fs::Metadata)> {
    let meta = fs::metadata(path)?;
    let kind = match meta.file_type() {
        t if t.is_char_device() => "c",
        t if t.is_block_device() => "b",
        t if t.is_fifo() => "p",
        _ => return Err(io::Error::other("not a device node")),
    };
    if !expected.is_empty() && expected != kind {
        return Err(io::Error::other(format!("it has type {kind}, not {expected}")));
    }
    Ok((kind, meta))
}

fn add_device(node: &DeviceNode, oci: &mut Value) -> Result<(), CdiError> {
    let path = if node.host_path.is_empty() { &node.path } else { &node.host_path };
    let declared = if node.r#type == "u" { "c" } else { &node.r#type };
    let is_complete = declared == "p" || (!declared.is_empty() && node.major != 0);
    let (kind, host) = match inspect(path, declared) {
        Ok((kind, meta)) => (kind, Some(meta)),
        Err(_) if is_complete => (declared, None),
        Err(source) => return Err(CdiError::HostDevice { path: path.clone(), source }),
    };
    let (major, minor) = match &host {
        Some(meta) if node.major == 0 => (major(meta.rdev()), minor(meta.rdev())),
        _ => (node.major, node.minor),
    };
    // A node without an owner belongs to the container's user.
    let own = |id: &str| oci["process"]["user"][id].as_u64().filter(|id| *id > 0);
    let device = without_nulls(json!({
        "path": node.path, "type": kind, "major": major, "minor": minor,
        "fileMode": node.file_mode.or(host.map(|meta| meta.mode() & 0o7777)),
        "uid": node.uid.or(own("uid")), "gid": node.gid.or(own("gid")),
    }));
    append(&mut oci["linux"]["devices"], device, |old| old["path"] == node.path);
    if kind != "p" && node.permissions != "none" {
        let access = if node.permissions.is_empty() { "rwm" } else { &node.permissions };
        let rule = json!({"allow": true, "type": kind, "major": major, "minor": minor, "access": access});
        append(&mut oci["linux"]["resources"]["devices"], rule, |_| false);
    }
    Ok(())
}
