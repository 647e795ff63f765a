//! Unpacks the data directory of an earlier release.

use super::repository;
use crate::succeed;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

/// Unpacks an archive from `tests/fixtures/data` into a cluster's directory.
pub(super) fn unpack(archive: &str, dir: &Path) -> Result<()> {
    let archive = repository().join("tests/fixtures/data").join(archive);
    succeed(Command::new("tar").arg("-C").arg(dir).arg("-xzf").arg(archive))?;

    let data = dir.join("data");
    if data.join("identity.json").exists() { record_move(&data) } else { Ok(()) }
}

/// Unpacks the worker of an archive into a data directory.
pub(crate) fn unpack_worker(archive: &str, data: &Path) -> Result<()> {
    let archive = repository().join("tests/fixtures/data").join(archive);
    succeed(
        Command::new("tar")
            .arg("-C")
            .arg(data)
            .arg("-xzf")
            .arg(archive)
            .args(["--strip-components=1", "worker"]),
    )?;
    record_move(data)
}

/// A node that finds its directory at a new path demands `orlop reset`, which deletes the records of
/// its pods and containers. Those are under test, so this records the move as if the node had accepted it.
fn record_move(data: &Path) -> Result<()> {
    let file = data.join("identity.json");
    let mut identity: Value = serde_json::from_slice(&fs::read(&file)?)?;
    let fields = identity.as_object_mut().context("identity.json has no object")?;

    let former = fields.insert("dataDir".to_owned(), json!(data)).context("identity.json has no dataDir")?;
    fields.insert("movedFrom".to_owned(), json!([former]));
    fs::write(file, identity.to_string())?;

    relink_volumes(data)
}

/// A running pod has a symlink to each of its local volumes, and keeps that path.
fn relink_volumes(data: &Path) -> Result<()> {
    for pod in fs::read_dir(data.join("node/pods"))? {
        let claims = pod?.path().join("volumes/kubernetes.io~claim");
        if !claims.exists() {
            continue;
        }

        for claim in fs::read_dir(claims)? {
            let link = claim?.path();
            let Ok(former) = fs::read_link(&link) else { continue };

            fs::remove_file(&link)?;
            symlink(data.join("volumes").join(former.file_name().context("no volume is linked")?), link)?;
        }
    }
    Ok(())
}
