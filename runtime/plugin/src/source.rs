//! Splits a module into the code that is compiled and the program that this code interprets.

use crate::error::PluginError;
use crate::manifest;
use wasmparser::{BinaryReader, BinaryReaderError};

/// The name of the custom section that holds an interpreted program.
pub const SOURCE_SECTION: &str = "orlop:source";

pub(crate) const HEADER_BYTES: usize = 8;
const CUSTOM_SECTION_ID: u8 = 0;

/// The parts of a module. See `orlop:extensions/interpreter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModuleParts<'a> {
    /// Everything before the source section, or the whole module if it has none.
    pub code: &'a [u8],
    /// The content of the source section.
    pub source: Option<&'a [u8]>,
}

struct CustomSection<'a> {
    name: &'a str,
    data: &'a [u8],
}

impl<'a> ModuleParts<'a> {
    /// Finds the source section without validating the code.
    ///
    /// # Errors
    /// Fails if a section is truncated, or if anything but the manifest follows the source section.
    pub fn split(wasm: &'a [u8]) -> Result<Self, PluginError> {
        let mut reader = BinaryReader::new(wasm, 0);
        reader.read_bytes(HEADER_BYTES).map_err(malformed)?;

        let mut parts = Self { code: wasm, source: None };
        while !reader.eof() {
            let (before, _) = wasm.split_at(reader.current_position());
            match read_section(&mut reader).map_err(malformed)? {
                Some(CustomSection { name: manifest::SECTION, .. }) => {}
                _ if parts.source.is_some() => {
                    let message = format!("only the manifest may follow the section \"{SOURCE_SECTION}\"");
                    return Err(PluginError::Malformed { message });
                }
                Some(CustomSection { name: SOURCE_SECTION, data }) => {
                    parts = Self { code: before, source: Some(data) };
                }
                _ => {}
            }
        }
        Ok(parts)
    }

    /// Returns the content of the last section if that is the manifest.
    ///
    /// # Errors
    /// Fails if a section is truncated.
    pub fn trailing_manifest(wasm: &[u8]) -> Result<Option<&[u8]>, PluginError> {
        let mut reader = BinaryReader::new(wasm, 0);
        reader.read_bytes(HEADER_BYTES).map_err(malformed)?;

        let mut last = None;
        while !reader.eof() {
            last = read_section(&mut reader).map_err(malformed)?;
        }
        Ok(last.filter(|section| section.name == manifest::SECTION).map(|section| section.data))
    }
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn malformed(error: BinaryReaderError) -> PluginError {
    PluginError::Malformed { message: error.to_string() }
}

/// Reads the next section, and returns it if it is a custom one.
fn read_section<'a>(reader: &mut BinaryReader<'a>) -> Result<Option<CustomSection<'a>>, BinaryReaderError> {
    let id = reader.read_u8()?;
    let mut body = reader.read_reader()?;
    if id != CUSTOM_SECTION_ID {
        return Ok(None);
    }

    let name = body.read_unlimited_string()?;
    Ok(Some(CustomSection { name, data: body.read_bytes(body.bytes_remaining())? }))
}
