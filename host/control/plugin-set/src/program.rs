//! Programs: plugins that an interpreter runs from their source files.
//!
//! The module of a program is its interpreter, followed by the sections `orlop:source` and `orlop:manifest`. The source
//! section is [`FORMAT`], one line of JSON with the files, and the bytes of the dependencies. The host parses neither the
//! files nor the dependencies.
//!
//! Invariant: [`join`] never changes. Revisions and signatures hold the digest of its result.

pub mod manifest;

use orlop_plugin::manifest::SECTION as MANIFEST_SECTION;
use orlop_plugin::{ModuleParts, PluginError, SOURCE_SECTION};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The first line of a source section that holds [`Files`].
pub const FORMAT: &[u8] = b"orlop:files/1\n";

/// The maximum number of source files.
pub const MAX_FILES: usize = 256;
/// The maximum length of a file's name in bytes.
pub const MAX_NAME_BYTES: usize = 255;
/// The maximum size of all source files and their names. A revision of this size fits into etcd.
pub const MAX_SOURCE_BYTES: usize = 512 << 10;

/// An invalid program. Its author must correct it.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("the program has {0} files, which exceeds the limit of {MAX_FILES}")]
    TooManyFiles(usize),
    #[error("the program's files have {0} bytes, which exceeds the limit of {MAX_SOURCE_BYTES}")]
    TooLarge(usize),
    #[error(
        "invalid file name {0:?}: it must be a relative path of at most {MAX_NAME_BYTES} bytes, without `.`, `..`, \
         backslashes or control characters"
    )]
    Name(String),
    #[error("the main file {0:?} is not one of the program's files")]
    Main(String),
    #[error("the section {SOURCE_SECTION} has an invalid list of files")]
    Syntax(#[source] serde_json::Error),
    #[error("the section {SOURCE_SECTION} is truncated")]
    Truncated,
    #[error(transparent)]
    Module(#[from] PluginError),
}

/// What an interpreter runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// The name of the file that is run first.
    pub main: String,
    /// The text of each file, by its relative path.
    pub files: BTreeMap<String, String>,
    /// Third-party code, in a format of the interpreter's choice. It may be empty.
    pub dependencies: Vec<u8>,
}

impl Files {
    /// Returns the content of the source section.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // Written by hand, so that the order of the keys does not depend on a feature of serde_json.
        let quote = |text: &str| Value::from(text).to_string();
        let entry = |(name, text): (&String, &String)| format!("{}:{}", quote(name), quote(text));
        let entries: Vec<String> = self.files.iter().map(entry).collect();
        let line = format!("{{\"main\":{},\"files\":{{{}}}}}\n", quote(&self.main), entries.join(","));

        [FORMAT, line.as_bytes(), &self.dependencies].concat()
    }

    /// Reads a source section. Returns `None` if it has another format.
    ///
    /// # Errors
    /// If it begins with [`FORMAT`], but is malformed.
    pub fn decode(source: &[u8]) -> Result<Option<Self>, ProgramError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Line {
            main: String,
            files: BTreeMap<String, String>,
        }

        let Some(rest) = source.strip_prefix(FORMAT) else { return Ok(None) };
        let end = rest.iter().position(|byte| *byte == b'\n').ok_or(ProgramError::Truncated)?;
        let (line, dependencies) = rest.split_at(end + 1);

        let Line { main, files } = serde_json::from_slice(line).map_err(ProgramError::Syntax)?;
        Ok(Some(Self { main, files, dependencies: dependencies.to_vec() }))
    }

    /// Checks that a `Plugin` object can hold these files.
    ///
    /// # Errors
    /// If they exceed a limit, a name is invalid, or the main file is missing.
    pub fn check(&self) -> Result<(), ProgramError> {
        check_files(&self.main, &self.files)
    }
}

pub(crate) fn check_files(main: &str, files: &BTreeMap<String, String>) -> Result<(), ProgramError> {
    if files.len() > MAX_FILES {
        return Err(ProgramError::TooManyFiles(files.len()));
    }
    let size = files.iter().map(|(name, text)| name.len() + text.len()).sum();
    if size > MAX_SOURCE_BYTES {
        return Err(ProgramError::TooLarge(size));
    }

    if let Some(name) = files.keys().find(|name| !is_valid_name(name)) {
        return Err(ProgramError::Name(name.chars().take(MAX_NAME_BYTES + 1).collect()));
    }
    if !files.contains_key(main) {
        return Err(ProgramError::Main(main.chars().take(MAX_NAME_BYTES + 1).collect()));
    }
    Ok(())
}

fn is_valid_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && !name.contains(|c: char| c.is_control() || c == '\\')
        && name.split('/').all(|segment| !matches!(segment, "" | "." | ".."))
}

/// The parts of a program's module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parts<'a> {
    /// A module without a source section or a manifest.
    pub interpreter: &'a [u8],
    pub files: Files,
    /// The manifest, as JSON.
    pub manifest: &'a str,
}

/// Returns the module of a program.
#[must_use]
pub fn join(interpreter: &[u8], files: &Files, manifest: &str) -> Vec<u8> {
    [interpreter, &sections(files, manifest)].concat()
}

/// Returns what follows the interpreter in the module of a program.
#[must_use]
pub fn sections(files: &Files, manifest: &str) -> Vec<u8> {
    let mut sections = Vec::new();
    append_section(&mut sections, SOURCE_SECTION, &files.encode());
    append_section(&mut sections, MANIFEST_SECTION, manifest.as_bytes());
    sections
}

/// Returns the parts from which [`join`] makes exactly this module, or `None` if there are none.
///
/// # Errors
/// If the module or its source section is malformed.
pub fn split(module: &[u8]) -> Result<Option<Parts<'_>>, ProgramError> {
    let ModuleParts { code: interpreter, source: Some(source) } = ModuleParts::split(module)? else {
        return Ok(None);
    };
    let Some(files) = Files::decode(source)? else { return Ok(None) };
    let Some(Ok(manifest)) = ModuleParts::trailing_manifest(module)?.map(str::from_utf8) else {
        return Ok(None);
    };

    let is_exact = module.get(interpreter.len()..) == Some(&sections(&files, manifest));
    Ok(is_exact.then_some(Parts { interpreter, files, manifest }))
}

/// Appends a custom section to a module or a component.
pub fn append_section(wasm: &mut Vec<u8>, name: &str, data: &[u8]) {
    let mut header = Vec::new();
    append_leb128(&mut header, name.len());
    header.extend_from_slice(name.as_bytes());

    wasm.push(0);
    append_leb128(wasm, header.len() + data.len());
    wasm.extend_from_slice(&header);
    wasm.extend_from_slice(data);
}

fn append_leb128(to: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        to.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    to.push(value.to_le_bytes()[0]);
}

#[cfg(test)]
mod tests;
