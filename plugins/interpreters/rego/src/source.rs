//! The files of a plugin: the author's own, unchanged, and the one that the build generates from them.
//!
//! Validating a constraint needs the API server's code and resources, so the build does that, and writes the result to
//! [`GENERATED`]. That file has no Rego, only its locations, and checksums of everything else.
//!
//! Invariant: an edit of the Rego takes effect, and any other edit that changes a value is an error. The checksums detect
//! mistakes, and are no signature.
//!
//! `orlop-plugin-tools` includes this file.

use super::program::{Module, Program};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

pub(crate) const GENERATED: &str = "orlop-generated.yaml";

/// Starts the last line of [`GENERATED`], which has the checksum of the lines above it.
pub(crate) const CHECKSUM_PREFIX: &str = "# checksum: ";

#[derive(Serialize, Deserialize)]
pub(crate) struct Generated {
    pub(crate) main: String,
    /// Its modules have no text.
    pub(crate) program: Program,
    /// The checksums of each file's [`settings`].
    pub(crate) checksums: BTreeMap<String, Vec<String>>,
}

/// An object of a YAML file, or an annotation of a Rego file.
pub(crate) struct Part {
    pub(crate) line: u64,
    pub(crate) value: Value,
}

pub(crate) fn is_rego(file: &str) -> bool {
    file.rsplit_once('.').is_some_and(|(_, extension)| extension.eq_ignore_ascii_case("rego"))
}

/// Returns everything in a file that the build has read, which is all but its Rego.
pub(crate) fn settings(file: &str, text: &str, program: &Program) -> Result<Vec<Part>, orlop_yaml::Error> {
    if is_rego(file) {
        return annotations(text);
    }

    let mut objects = objects(text.as_bytes())?;
    let modules = program.templates.iter().flat_map(|template| &template.modules);
    for module in modules.filter(|module| module.file == file) {
        take_rego(&mut objects, module);
    }
    Ok(objects)
}

/// Removes the text of a module from the objects of its file.
pub(crate) fn take_rego(objects: &mut [Part], module: &Module) -> Option<String> {
    let field = module.field.as_ref()?;
    match objects.get_mut(field.object)?.value.pointer_mut(&field.pointer)? {
        Value::String(text) => Some(std::mem::take(text)),
        _ => None,
    }
}

/// Puts empty lines before the text of a block scalar, so that its line numbers are those of the file.
pub(crate) fn align(block: &str, contents: &str) -> String {
    let lines: Vec<_> = contents.lines().map(str::trim).collect();
    let wanted: Vec<_> = block.lines().map(str::trim).collect();
    let start = (0..lines.len()).find(|start| lines[*start..].starts_with(&wanted));
    "\n".repeat(start.unwrap_or(0)) + block
}

/// Reads OPA's annotations: the YAML in the comment lines that directly follow `# METADATA`.
pub(crate) fn annotations(text: &str) -> Result<Vec<Part>, orlop_yaml::Error> {
    let comments =
        text.trim_start_matches('\u{feff}').lines().map(|line| line.trim_start().strip_prefix('#'));
    let mut comments = comments.enumerate().peekable();
    let mut annotations = Vec::new();

    while let Some((index, comment)) = comments.next() {
        if comment.map(str::trim) != Some("METADATA") {
            continue;
        }

        let mut yaml = String::new();
        while let Some((_, Some(line))) = comments.next_if(|(_, comment)| comment.is_some()) {
            yaml.extend([line, "\n"]);
        }

        // The second attempt has the line numbers of the file in its error.
        let value = orlop_yaml::from_str(&yaml)
            .or_else(|_| orlop_yaml::from_str(&("\n".repeat(index + 1) + &yaml)))?;
        annotations.push(Part { line: index as u64 + 1, value });
    }
    Ok(annotations)
}

/// Reads the objects of a YAML or JSON file, including the items of a list as `kubectl get` prints it.
pub(crate) fn objects(bytes: &[u8]) -> Result<Vec<Part>, orlop_yaml::Error> {
    let mut objects = Vec::new();
    for text in split_json_stream(bytes).unwrap_or_else(|| vec![bytes.to_vec()]) {
        for document in orlop_yaml::documents(&text) {
            let document = document?;
            let values = flatten(document.parse()?);
            objects.extend(values.into_iter().map(|value| Part { line: document.line(), value }));
        }
    }
    Ok(objects)
}

/// Splits JSON values that follow each other, as `jq` prints them. Each part keeps its line numbers. Returns `None` if
/// the text is not JSON.
fn split_json_stream(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut stream = serde_json::Deserializer::from_slice(bytes).into_iter::<IgnoredAny>();
    let mut parts = Vec::new();
    let mut earlier_lines = Vec::new();
    let mut start = 0;

    while stream.next().transpose().ok()?.is_some() {
        let value = bytes.get(start..stream.byte_offset())?;
        parts.push([&earlier_lines, value].concat());
        earlier_lines.extend(value.iter().filter(|byte| **byte == b'\n'));
        start = stream.byte_offset();
    }
    Some(parts)
}

/// Replaces a list, such as a `List` or a `ConstraintTemplateList`, by its items.
fn flatten(mut value: Value) -> Vec<Value> {
    let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    match value.get_mut("items") {
        Some(Value::Array(items)) if is_list => std::mem::take(items).into_iter().flat_map(flatten).collect(),
        _ => vec![value],
    }
}

impl Part {
    /// Does not depend on comments, layout or the order of fields.
    pub(crate) fn checksum(mut self) -> String {
        self.value.sort_all_objects();
        checksum(&self.value.to_string())
    }
}

/// Returns the 64-bit FNV-1a hash.
pub(crate) fn checksum(text: &str) -> String {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;

    let hash = text.bytes().fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME));
    format!("{hash:016x}")
}
