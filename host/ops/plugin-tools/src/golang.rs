//! Modules that Go's own compiler makes become components here.
//!
//! Go (from 1.24) compiles for WASI preview 1, whose functions something has to translate. The usual adapter keeps its
//! state in memory that it asks the module for by `cabi_realloc`, and does so when Go's runtime reads the clock or
//! random numbers for the first time: before the runtime can run a function of Go, so that the module traps. Nor may
//! that memory come from `memory.grow`, for Go's heap takes all memory after its data for its own.
//! So Go gets an adapter that needs no memory: `golang/adapter.wat`.
//!
//! A second rule of components matters to Go: while the host asks for memory, no import may be called; but Go's collector
//! may begin to work then, and reads the clock. So a module says when it is in `cabi_realloc`, by the function
//! `orlop_quiet` of the adapter, which then answers without the host.

use crate::sections::SectionError;
use std::fmt;
use wasmparser::{Parser, Payload};
use wit_component::{ComponentEncoder, StringEncoding};
use wit_parser::Resolve;

/// The adapter, in bytes; made by build.rs.
static ADAPTER: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/golang-adapter.wasm"));
/// What it imports.
const WIT: &str = include_str!("golang/adapter.wit");
/// Go's linker puts this section into every module.
const BUILD_ID: &str = "go:buildid";
const PREVIEW_1: &str = "wasi_snapshot_preview1";

/// Whether a core module comes from Go's own linker and wants WASI preview 1.
fn is_golang(wasm: &[u8]) -> Result<bool, SectionError> {
    if Parser::is_component(wasm) {
        return Ok(false);
    }
    let malformed = |e: wasmparser::BinaryReaderError| SectionError::Malformed { message: e.to_string() };
    let (mut golang, mut wants) = (false, false);
    for payload in Parser::new(0).parse_all(wasm) {
        match payload.map_err(malformed)? {
            Payload::CustomSection(section) => golang |= section.name() == BUILD_ID,
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    wants |= import.map_err(malformed)?.module == PREVIEW_1;
                }
            }
            _ => {}
        }
    }
    Ok(golang && wants)
}

/// Makes a component of a module of Go that has the types of its world; other modules, and components, stay as they are.
///
/// # Errors
/// Where it is no WebAssembly, or does not export what its world asks for.
pub fn componentize(wasm: Vec<u8>) -> Result<Vec<u8>, SectionError> {
    if !is_golang(&wasm)? {
        return Ok(wasm);
    }
    let mut adapter = ADAPTER.to_vec();
    let mut resolve = Resolve::default();
    let package = resolve.push_str("adapter.wit", WIT).map_err(failed)?;
    let world = resolve.select_world(&[package], None).map_err(failed)?;
    wit_component::embed_component_metadata(&mut adapter, &resolve, world, StringEncoding::UTF8)
        .map_err(failed)?;
    let encoder = ComponentEncoder::default();
    let encoder = encoder.module(&wasm).map_err(failed)?;
    let mut encoder = encoder.adapter(PREVIEW_1, &adapter).map_err(failed)?;
    encoder.encode().map_err(failed)
}

/// An error with its causes.
fn failed(error: impl fmt::Display) -> SectionError {
    SectionError::Golang { message: format!("{error:#}") }
}

#[cfg(test)]
mod tests;
