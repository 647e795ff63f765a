//! The format of the precompiled plugins: an index as one line of JSON, a zstd dictionary, and a zstd frame for each
//! module. It is read only by the build that wrote it, so it has no version.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use zstd::bulk::{Compressor, Decompressor};

/// Level 19 saves a tenth of the size, and takes ten times as long.
const LEVEL: i32 = 9;
const DICTIONARY_SIZE: usize = 1 << 20;
const SAMPLE_SIZE: usize = 64 << 10;

/// Native code by the hexadecimal digest of its module.
pub(super) type Modules = BTreeMap<String, Vec<u8>>;

#[derive(Serialize, Deserialize)]
struct Index {
    dictionary_size: usize,
    variants: Vec<Variant>,
}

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
    dictionary: &'a [u8],
    frames: &'a [u8],
}

impl<'a> Archive<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<(Self, Vec<Variant>)> {
        let (index, data) = bytes.split_at(memchr::memchr(b'\n', bytes)? + 1);
        let index: Index = serde_json::from_slice(index).ok()?;
        let (dictionary, frames) = data.split_at_checked(index.dictionary_size)?;
        Some((Self { dictionary, frames }, index.variants))
    }

    pub(super) fn unpack(self, entry: &Entry) -> io::Result<Vec<u8>> {
        let frame = self.frames.get(entry.frame.clone()).ok_or(io::ErrorKind::UnexpectedEof)?;
        Decompressor::with_dictionary(self.dictionary)?.decompress(frame, entry.unpacked_size)
    }
}

/// Returns an archive of the modules of each engine.
pub(super) fn pack(engines: &BTreeMap<String, Modules>) -> io::Result<Vec<u8>> {
    let dictionary = train(engines);
    let mut compressor = Compressor::with_dictionary(LEVEL, &dictionary)?;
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

    let index = serde_json::to_vec(&Index { dictionary_size: dictionary.len(), variants })?;
    Ok([index, b"\n".to_vec(), dictionary, frames].concat())
}

/// Returns a dictionary of the code that the modules share, which halves their size. It is empty if there are too few.
fn train(engines: &BTreeMap<String, Modules>) -> Vec<u8> {
    let modules = engines.values().flat_map(Modules::values);
    let samples: Vec<_> = modules.flat_map(|code| code.chunks(SAMPLE_SIZE)).step_by(4).collect();
    zstd::dict::from_samples(&samples, DICTIONARY_SIZE).unwrap_or_default()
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
