//! Custom sections of a module: the manifest, and the types of its world.

use orlop_plugin::manifest::SECTION;
use std::path::Path;
use wasmparser::{Parser, Payload};
use wit_component::StringEncoding;
use wit_parser::{Resolve, WorldId, WorldKey};

/// Interfaces of `orlop:scheduler` that a plugin need not export, as its WIT says.
const OPTIONAL: [&str; 5] = ["overlay", "objects", "queue", "placing", "preemption"];

/// Why a module cannot be completed.
#[derive(Debug, thiserror::Error)]
pub enum SectionError {
    /// Not WebAssembly.
    #[error("the module is no WebAssembly: {message}")]
    Malformed {
        /// What the decoder says.
        message: String,
    },
    /// The types of its world could not be put in.
    #[error("the world `{world}` of {wit} cannot be put into the module: {message}")]
    World {
        /// As in the manifest.
        world: String,
        /// Folder.
        wit: String,
        /// What is wrong.
        message: String,
    },
    /// No component can be made of a module from Go.
    #[error("no component can be made of what Go compiled: {message}")]
    Golang {
        /// What is wrong.
        message: String,
    },
}

fn sections(wasm: &[u8]) -> Result<Vec<(String, Vec<u8>)>, SectionError> {
    let mut out = Vec::new();
    for payload in Parser::new(0).parse_all(wasm) {
        let payload = payload.map_err(|e| SectionError::Malformed { message: e.to_string() })?;
        if let Payload::CustomSection(section) = payload {
            out.push((section.name().to_owned(), section.data().to_vec()));
        }
    }
    Ok(out)
}

/// The manifest that a module carries, if it carries one.
///
/// # Errors
/// Where it is no WebAssembly.
pub fn manifest(wasm: &[u8]) -> Result<Option<Vec<u8>>, SectionError> {
    Ok(sections(wasm)?.into_iter().find(|(name, _)| name == SECTION).map(|(_, data)| data))
}

/// Puts the manifest into a module or component that has none.
#[must_use]
pub fn with_manifest(mut wasm: Vec<u8>, manifest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    leb128(&mut body, SECTION.len());
    body.extend_from_slice(SECTION.as_bytes());
    body.extend_from_slice(manifest);
    wasm.push(0);
    leb128(&mut wasm, body.len());
    wasm.extend_from_slice(&body);
    wasm
}

fn leb128(to: &mut Vec<u8>, mut value: usize) {
    loop {
        let byte = u8::try_from(value & 0x7f).unwrap_or(0);
        value >>= 7;
        if value == 0 {
            to.push(byte);
            return;
        }
        to.push(byte | 0x80);
    }
}

/// Puts the types of `world` into a core module that lacks them, so that the host can make a component of it.
/// Components, and modules that have them, stay as they are. Of optional interfaces those are put in that the module
/// exports.
///
/// # Errors
/// Where the folder of WIT files has no such world.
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

/// The names that a core module exports.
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

/// Takes the optional interfaces out of a world of which the module exports nothing. An encoder insists on all that a world
/// exports.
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
    fn a_manifest_is_put_in_and_found() {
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
    fn a_world_is_put_in_once() {
        let module = wat::parse_str("(module)").unwrap();
        let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/controller");
        let world = "orlop:controller/controller@1.0.0";
        let complete = with_world(module.clone(), &wit, world).unwrap();
        assert!(complete.len() > module.len());
        assert_eq!(with_world(complete.clone(), &wit, world).unwrap(), complete);
        assert!(with_world(module, &wit, "orlop:controller/other@1.0.0").is_err());
    }

    #[test]
    fn a_world_is_put_in_as_far_as_it_is_exported() {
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
        // What every plugin exports is missed by the encoder, which says so.
        let bare = exported("(module)", full);
        assert!(
            bare.iter().any(|name| name == plugin) && !bare.iter().any(|name| name == placing),
            "{bare:?}"
        );
    }
}
