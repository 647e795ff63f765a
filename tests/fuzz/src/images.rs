//! Image layers and manifests, which any tenant can serve to a node.

use anyhow::{Result, ensure};
use flate2::{Compression, write::GzEncoder};
use orlop_container::image::manifest::{self, ImageConfig};
use orlop_container::image::store::ImageStore;
use orlop_container::image::unpack::{decompress, unpack};
use serde_json::json;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use tar::{EntryType, Header};

/// Keeps a compression bomb from filling the disk.
const MAX_LAYER_BYTES: u64 = 1 << 20;

/// One layer with each kind of entry, plain and compressed.
pub(crate) fn layers() -> Result<Vec<Vec<u8>>> {
    let long_name = "n".repeat(150);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_pax_extensions([("SCHILY.xattr.user.a", b"b".as_slice()), ("mtime", b"1.5")])?;
    for (kind, path, link) in [
        (EntryType::Directory, "d", ""),
        (EntryType::Regular, "d/file", ""),
        (EntryType::Link, "hard", "d/file"),
        (EntryType::Symlink, "up", ".."),
        (EntryType::Regular, "up/outside", ""),
        (EntryType::Regular, "d/.wh.gone", ""),
        (EntryType::Regular, "d/.wh..wh..opq", ""),
        (EntryType::Fifo, &long_name, ""),
    ] {
        let content = if kind.is_file() { "text" } else { "" };
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        header.set_link_name_literal(link)?;
        archive.append_data(&mut header, path, content.as_bytes())?;
    }
    let plain = archive.into_inner()?;
    unpack(plain.as_slice(), tempfile::tempdir()?.path())?;

    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(&plain)?;
    Ok(vec![plain, compressed.finish()?])
}

/// Unpacking changes nothing beside the layer's directory, and the result can be removed.
pub(crate) fn layer(input: &[u8]) -> Result<()> {
    let input = with_checksums(input);
    let Ok(stream) = decompress(input.as_slice()) else { return Ok(()) };

    let parent = tempfile::tempdir()?;
    let layer = parent.path().join("layer");
    let outside = parent.path().join("outside");
    fs::create_dir(&layer)?;
    fs::write(&outside, "")?;
    let state = || {
        fs::symlink_metadata(&outside).map(|m| (m.ino(), m.len(), m.mode(), m.uid(), m.nlink(), m.mtime()))
    };
    let before = state()?;

    let _ = unpack(stream.take(MAX_LAYER_BYTES), &layer);
    ensure!(state()? == before, "a file outside the layer was changed");

    orlop_container::tree::remove(&layer)?;
    ensure!(fs::read_dir(&parent)?.count() == 1, "a file outside the layer was created");
    Ok(())
}

/// Corrects the checksums of headers. Otherwise almost no mutation would get past them.
fn with_checksums(input: &[u8]) -> Vec<u8> {
    const MAGIC_OFFSET: usize = 257;

    let mut archive = input.to_vec();
    for block in archive.chunks_exact_mut(512).filter(|block| block[MAGIC_OFFSET..].starts_with(b"ustar")) {
        let mut header = Header::from_byte_slice(block).clone();
        header.set_cksum();
        block.copy_from_slice(header.as_bytes());
    }
    archive
}

/// An index, a manifest and a configuration.
pub(crate) fn manifests() -> Result<Vec<Vec<u8>>> {
    let digest = format!("sha256:{}", "a".repeat(64));
    let descriptor = json!({
        "mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": digest, "size": 7,
        "platform": { "os": "linux", "architecture": manifest::architecture(), "variant": "v1" },
    });
    let documents = [
        json!({ "schemaVersion": 2, "manifests": [descriptor, descriptor] }),
        json!({ "schemaVersion": 2, "config": descriptor, "layers": [descriptor] }),
        json!({
            "architecture": "amd64", "os": "linux", "rootfs": { "type": "layers", "diff_ids": [digest] },
            "config": { "User": "1:2", "Env": ["A=b"], "Entrypoint": null, "Cmd": ["sh"], "Volumes": { "/v": {} } },
        }),
    ];
    Ok(documents.iter().map(serde_json::to_vec).collect::<Result<_, _>>()?)
}

/// The choice among an index's images is stable, and a rejected document gets an error message.
pub(crate) fn manifest(input: &[u8]) -> Result<()> {
    let _ = serde_json::from_slice::<ImageConfig>(input);
    match ImageStore::parse_manifest(input) {
        Ok(index) => {
            let alone = manifest::choose(&index.manifests).map(std::slice::from_ref);
            ensure!(
                alone.is_none_or(|alone| manifest::choose(alone).is_some()),
                "an unsuitable image was chosen"
            );
        }
        Err(error) => ensure!(!error.to_string().is_empty(), "the error message is empty"),
    }
    Ok(())
}
