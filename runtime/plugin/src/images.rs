//! Limits the copy-on-write images from which instances start.
//!
//! The compiler turns the data segments of each memory into one image, and fills the gaps between them with zeros. An
//! instance maps that image, so its own memory is only what it has written. Without an image, it copies every segment.
//!
//! An interpreter's heap is mostly gaps, so the engine must accept sparse images. Two bytes of data can then cost
//! [`MAX_SPARSE_BYTES`] in the compiler and in the cache, for each memory of each nested module. This file limits the sum.

use crate::error::PluginError;
use std::collections::BTreeMap;
use std::ops::Range;
use wasmparser::{BinaryReaderError, DataKind, DataSectionReader, Operator};

/// A smaller image is made however sparse it is. A larger one is made only if half of it is data.
pub(crate) const MAX_SPARSE_BYTES: u64 = 64 << 20;
/// The limit for all sparse images of a plugin.
const MAX_TOTAL_BYTES: u64 = 2 * MAX_SPARSE_BYTES;

/// The size of a plugin's sparse images so far.
#[derive(Default)]
pub(crate) struct MemoryImages {
    bytes: u64,
}

impl MemoryImages {
    /// Adds the images of one core module.
    ///
    /// # Errors
    /// Fails if the section is invalid, or if the images exceed the limit.
    pub(crate) fn add(&mut self, section: DataSectionReader<'_>) -> Result<(), PluginError> {
        let extents =
            extents(section).map_err(|error| PluginError::Malformed { message: error.to_string() })?;
        let sizes = extents.values().map(|extent| extent.end - extent.start);
        self.bytes += sizes.filter(|size| *size < MAX_SPARSE_BYTES).sum::<u64>();

        if self.bytes > MAX_TOTAL_BYTES {
            let limit = MAX_TOTAL_BYTES >> 20;
            let message = format!("the data segments of all memories span more than {limit} MiB together");
            return Err(PluginError::Malformed { message });
        }
        Ok(())
    }
}

/// Returns the addresses from the first to the last byte of data, for each memory.
fn extents(section: DataSectionReader<'_>) -> Result<BTreeMap<u32, Range<u64>>, BinaryReaderError> {
    let mut extents: BTreeMap<u32, Range<u64>> = BTreeMap::new();
    for segment in section {
        let segment = segment?;
        let DataKind::Active { memory_index, offset_expr } = segment.kind else { continue };
        let Operator::I32Const { value } = offset_expr.get_operators_reader().read()? else { continue };
        if segment.data.is_empty() {
            continue;
        }

        let start = u64::from(value.cast_unsigned());
        let end = start + segment.data.len() as u64;
        let extent = extents.entry(memory_index).or_insert(start..end);
        *extent = extent.start.min(start)..extent.end.max(end);
    }
    Ok(extents)
}

#[cfg(test)]
mod tests {
    use crate::inspect;
    use orlop_plugin_fixtures::{admission, section};

    const MIB: u32 = 1 << 20;

    /// A component whose memories each have one byte at the start and one at `last`.
    fn sparse(modules: usize, memories: u32, last: u32) -> Vec<u8> {
        let memory = |index| {
            let byte_at = |address| format!(r#"(data (memory {index}) (i32.const {address}) "x")"#);
            format!("(memory 4096) {} {}", byte_at(0), byte_at(last))
        };
        let module = format!("(core module {})", (0..memories).map(memory).collect::<String>());

        let mut wasm = wat::parse_str(format!("(component {})", module.repeat(modules))).unwrap();
        section(&mut wasm, "orlop:manifest", admission::manifest("Sparse").as_bytes());
        wasm
    }

    #[test]
    fn the_limit_applies_to_all_memories_of_all_modules() {
        assert!(inspect(&sparse(1, 2, 60 * MIB)).is_ok());

        for wasm in [sparse(1, 3, 60 * MIB), sparse(3, 1, 60 * MIB), sparse(200, 1, MIB)] {
            let error = inspect(&wasm).unwrap_err().to_string();
            assert!(error.contains("span more than 128 MiB"), "{error}");
        }
    }

    #[test]
    fn a_memory_that_is_too_sparse_for_an_image_does_not_count() {
        assert!(inspect(&sparse(1, 3, 200 * MIB)).is_ok());
    }
}
