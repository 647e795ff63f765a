//! The format of the precompiled plugins: an index as one line of JSON, and a zstd frame for each module.
//! It is read only by the build that wrote it, so it has no version.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use zstd::bulk::Compressor;

/// Level 19 saves a tenth of the size, and takes ten times as long.
const LEVEL: i32 = 9;

/// Native code by the hexadecimal digest of its module.
pub(super) type Modules = BTreeMap<String, Vec<u8>>;

/// The modules, compiled with one set of engine settings.
#[derive(Serialize, Deserialize)]
pub(super) struct Variant {
    /// The compatibility key of the engine.
    pub(super) engine: String,
    pub(super) modules: BTreeMap<String, Entry>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    frame: Range<usize>,
    unpacked_size: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Archive<'a> {
    frames: &'a [u8],
}

impl<'a> Archive<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<(Self, Vec<Variant>)> {
        let (index, frames) = bytes.split_at(memchr::memchr(b'\n', bytes)? + 1);
        Some((Self { frames }, serde_json::from_slice(index).ok()?))
    }

    pub(super) fn unpack(self, entry: &Entry) -> io::Result<Vec<u8>> {
        let frame = self.frames.get(entry.frame.clone()).ok_or(io::ErrorKind::UnexpectedEof)?;
        zstd::bulk::decompress(frame, entry.unpacked_size)
    }
}

/// Returns an archive of the modules of each engine.
pub(super) fn pack(engines: &BTreeMap<String, Modules>) -> io::Result<Vec<u8>> {
    let mut compressor = Compressor::new(LEVEL)?;
    compressor.include_checksum(true)?;

    let mut frames = Vec::new();
    let mut variants = Vec::new();
    for (engine, code) in engines {
        let mut modules = BTreeMap::new();
        for (digest, code) in code {
            let start = frames.len();
            frames.extend(compressor.compress(code)?);
            modules.insert(digest.clone(), Entry { frame: start..frames.len(), unpacked_size: code.len() });
        }
        variants.push(Variant { engine: engine.clone(), modules });
    }

    let index = serde_json::to_vec(&variants)?;
    Ok([index, b"\n".to_vec(), frames].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_frame_never_yields_other_code() {
        let code: Vec<u8> = (0..=255).collect();
        let modules = Modules::from([("digest".to_owned(), code.clone())]);
        let packed = pack(&BTreeMap::from([("engine".to_owned(), modules)])).unwrap();
        let unpack = |bytes: &[u8]| {
            let (archive, variants) = Archive::parse(bytes)?;
            archive.unpack(variants[0].modules.get("digest")?).ok()
        };
        assert_eq!(unpack(&packed).unwrap(), code);

        for position in 0..packed.len() {
            let mut damaged = packed.clone();
            damaged[position] ^= 1;
            assert!(unpack(&damaged).is_none_or(|found| found == code), "byte {position}");
            assert_eq!(unpack(&packed[..position]), None);
        }
    }
}
