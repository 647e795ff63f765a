//! Orlop's container image: the binary and its libraries, without a shell. Building it needs no container engine.

use super::system::System;
use crate::image;
use crate::package::{MODE, NOTICES, Packing, VERSION, copy, write};
use crate::shell::run;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

/// A name without a registry would mean Docker Hub.
const REFERENCE: &str = concat!("localhost/orlop:", env!("CARGO_PKG_VERSION"));
/// The user and group. `runAsNonRoot` can verify only a number.
const ID: u32 = 65532;

pub(super) fn write_archive(packing: &Packing, system: &System, commit: &str) -> Result<()> {
    let rootfs = packing.work().join("image");
    fill(&rootfs, packing, system)?;

    let tar = packing.work().join("layer.tar");
    run(packing.tar(&tar).arg(".").current_dir(&rootfs))?;
    let config = serde_json::to_vec(&config(packing, commit, &image::digest(&fs::read(&tar)?))?)?;
    run(Command::new("gzip").arg(format!("-n{}", packing.level)).arg(&tar))?;
    let layer = fs::read(tar.with_added_extension("gz"))?;

    // Docker's classic image store reads only manifest.json.
    let mut archive =
        image::layout(REFERENCE, &config, "application/vnd.oci.image.layer.v1.tar+gzip", &layer)?;
    let manifest = json!([{ "Config": image::blob_path(&config), "RepoTags": [REFERENCE], "Layers": [image::blob_path(&layer)] }]);
    image::file(&mut archive, "manifest.json", 0o644, manifest.to_string().as_bytes())?;

    let file = packing.file("oci.tar");
    fs::write(&file, archive.into_inner()?).with_context(|| format!("cannot write {}", file.display()))
}

fn fill(rootfs: &Path, packing: &Packing, system: &System) -> Result<()> {
    for path in ["bin/orlop", "share/doc/orlop/copyright", NOTICES] {
        copy(&packing.tree().join(path), &rootfs.join("usr").join(path))?;
    }
    system.install(&packing.binary(), rootfs)?;

    write(&rootfs.join("etc/passwd"), &format!("root:x:0:0::/:\norlop:x:{ID}:{ID}::/tmp:\n"))?;
    write(&rootfs.join("etc/group"), &format!("root:x:0:\norlop:x:{ID}:\n"))?;
    write(&rootfs.join("etc/nsswitch.conf"), "hosts: files dns\n")?;

    run(Command::new("chmod").args(["-R", MODE]).arg(rootfs))?;
    run(Command::new("mkdir").arg("--mode=1777").arg(rootfs.join("tmp")))
}

fn config(packing: &Packing, commit: &str, layer_digest: &str) -> Result<Value> {
    let created = packing.timestamp()?;
    Ok(json!({
        "architecture": packing.arch.debian(),
        "os": "linux",
        "created": created,
        "config": {
            "User": format!("{ID}:{ID}"),
            // One volume at /tmp is enough for a read-only root file system, with any user ID.
            "Env": ["PATH=/usr/local/bin:/usr/bin", "HOME=/tmp"],
            "WorkingDir": "/tmp",
            "Entrypoint": ["/usr/bin/orlop"],
            "Labels": {
                "org.opencontainers.image.title": "Orlop",
                "org.opencontainers.image.version": VERSION,
                "org.opencontainers.image.revision": commit,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [layer_digest] },
        "history": [{ "created": created, "created_by": "cargo xtask release" }],
    }))
}
