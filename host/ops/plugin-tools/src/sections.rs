//! Custom sections of a module: the manifest, the interpreted program, and the types of its world.

use orlop_plugin::SOURCE_SECTION;
use orlop_plugin::manifest::SECTION;
use orlop_plugin_set::program::append_section;
use std::path::Path;
use wasmparser::{Parser, Payload};
use wit_component::StringEncoding;
use wit_parser::{Resolve, WorldId, WorldKey};

/// The interfaces of `orlop:scheduler` that its WIT declares optional.
const OPTIONAL: [&str; 7] =
    ["overlay", "objects", "queue", "placing", "preemption", "rebalancing", "devices"];

/// Why a module cannot be completed.
#[derive(Debug, thiserror::Error)]
pub enum SectionError {
    /// The module is not valid WebAssembly.
    #[error("invalid WebAssembly module: {message}")]
    Malformed {
        /// The decoder's message.
        message: String,
    },
    /// The types of the world cannot be embedded.
    #[error("cannot embed the world `{world}` from {wit} in the module: {message}")]
    World {
        /// The world named in the manifest.
        world: String,
        /// The directory of the WIT files.
        wit: String,
        /// The message of the WIT parser or encoder.
        message: String,
    },
    /// A Go module cannot be converted into a component.
    #[error("cannot convert the Go module into a component: {message}")]
    Golang {
        /// The encoder's message.
        message: String,
    },
}

fn sections(wasm: &[u8]) -> Result<Vec<(&str, &[u8])>, SectionError> {
    let mut out = Vec::new();
    for payload in Parser::new(0).parse_all(wasm) {
        let payload = payload.map_err(|e| SectionError::Malformed { message: e.to_string() })?;
        if let Payload::CustomSection(section) = payload {
            out.push((section.name(), section.data()));
        }
    }
    Ok(out)
}

/// Returns the manifest embedded in a module, if there is one.
///
/// # Errors
/// If the module is not valid WebAssembly.
pub fn manifest(wasm: &[u8]) -> Result<Option<Vec<u8>>, SectionError> {
    Ok(sections(wasm)?.into_iter().find(|(name, _)| *name == SECTION).map(|(_, data)| data.to_vec()))
}

/// Embeds a manifest in a module or component that has none.
#[must_use]
pub fn with_manifest(wasm: Vec<u8>, manifest: &[u8]) -> Vec<u8> {
    with_section(wasm, SECTION, manifest)
}

/// Embeds the program that a module interprets. Only the manifest may be added afterwards.
#[must_use]
pub fn with_source(wasm: Vec<u8>, source: &[u8]) -> Vec<u8> {
    with_section(wasm, SOURCE_SECTION, source)
}

fn with_section(mut wasm: Vec<u8>, name: &str, data: &[u8]) -> Vec<u8> {
    append_section(&mut wasm, name, data);
    wasm
}

/// Embeds the types of `world` in a core module, so that the host can convert it into a component. Returns components,
/// and modules that already have the types, unchanged. Includes only those optional interfaces that the module exports.
///
/// # Errors
/// If the WIT directory has no such world.
pub fn with_world(mut wasm: Vec<u8>, wit: &Path, world: &str) -> Result<Vec<u8>, SectionError> {
    if Parser::is_component(&wasm)
        || sections(&wasm)?.iter().any(|(name, _)| name.starts_with("component-type"))
    {
        return Ok(wasm);
    }
    let failed = |message: String| SectionError::World {
        world: world.to_owned(),
        wit: wit.display().to_string(),
        message,
    };
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(wit).map_err(|e| failed(format!("{e:#}")))?;
    let world = resolve.select_world(&[package], Some(world)).map_err(|e| failed(format!("{e:#}")))?;
    trim(&mut resolve, world, &exports(&wasm)?);
    wit_component::embed_component_metadata(&mut wasm, &resolve, world, StringEncoding::UTF8)
        .map_err(|e| failed(format!("{e:#}")))?;
    Ok(wasm)
}

/// Returns the names that a core module exports.
fn exports(wasm: &[u8]) -> Result<Vec<String>, SectionError> {
    let malformed = |e: wasmparser::BinaryReaderError| SectionError::Malformed { message: e.to_string() };
    let mut out = Vec::new();
    for payload in Parser::new(0).parse_all(wasm) {
        if let Payload::ExportSection(section) = payload.map_err(malformed)? {
            for export in section {
                out.push(export.map_err(malformed)?.name.to_owned());
            }
        }
    }
    Ok(out)
}

/// Removes from a world the optional interfaces that the module does not export, because the encoder requires every
/// export of a world.
fn trim(resolve: &mut Resolve, world: WorldId, exports: &[String]) {
    let missing = |key: &WorldKey| {
        let name = resolve.name_world_key(key);
        let interface = name.strip_prefix("orlop:scheduler/").and_then(|rest| rest.split_once('@'));
        interface.is_some_and(|(interface, _)| {
            let of_it = format!("orlop:scheduler/{interface}@");
            OPTIONAL.contains(&interface) && !exports.iter().any(|export| export.contains(&of_it))
        })
    };
    let missing: Vec<WorldKey> =
        resolve.worlds[world].exports.keys().filter(|key| missing(key)).cloned().collect();
    resolve.worlds[world].exports.retain(|key, _| !missing.contains(key));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_embedded_manifest_is_found() {
        let module = wat::parse_str("(module (func (export \"f\")))").unwrap();
        assert_eq!(manifest(&module).unwrap(), None);
        for length in [3, 127, 128, 300, 20_000] {
            let text = vec![b'x'; length];
            let complete = with_manifest(module.clone(), &text);
            assert_eq!(manifest(&complete).unwrap(), Some(text));
        }
        assert!(manifest(b"no wasm").is_err());
    }

    #[test]
    fn a_world_is_embedded_once() {
        let module = wat::parse_str("(module)").unwrap();
        let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/controller");
        let world = "orlop:controller/controller@1.0.0";
        let complete = with_world(module.clone(), &wit, world).unwrap();
        assert!(complete.len() > module.len());
        assert_eq!(with_world(complete.clone(), &wit, world).unwrap(), complete);
        assert!(with_world(module, &wit, "orlop:controller/other@1.0.0").is_err());
    }

    #[test]
    fn only_exported_optional_interfaces_are_embedded() {
        let module = r#"(module
            (func (export "orlop:scheduler/plugin@2.0.0#release") (param i32))
            (func (export "orlop:scheduler/placing@2.0.0#post-bind")
                (param i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))"#;
        let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/scheduler");
        let exported = |module: &str, world: &str| -> Vec<String> {
            let complete = with_world(wat::parse_str(module).unwrap(), &wit, world).unwrap();
            let (_, found) = wit_component::metadata::decode(&complete).unwrap();
            let world = &found.resolve.worlds[found.world];
            world.exports.keys().map(|key| found.resolve.name_world_key(key)).collect()
        };
        let full = "orlop:scheduler/scheduler-full@2.0.0";
        let mut found = exported(module, full);
        found.sort();
        let (placing, plugin) = ("orlop:scheduler/placing@2.0.0", "orlop:scheduler/plugin@2.0.0");
        assert_eq!(found, [placing, plugin, "orlop:types/lifecycle@1.0.0"]);
        // Mandatory interfaces stay in the world, so the encoder reports them as missing.
        let bare = exported("(module)", full);
        assert!(
            bare.iter().any(|name| name == plugin) && !bare.iter().any(|name| name == placing),
            "{bare:?}"
        );
    }
}
