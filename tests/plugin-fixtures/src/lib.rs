//! Minimal plugins in WebAssembly text, as toolchains would emit them: canonical-ABI exports, a `component-type`
//! section and a manifest. Some are well-behaved, and there is one for each way to misbehave.
//!
//! [`built_in`] returns the real plugins, which `cargo xtask plugins` builds.
#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

pub mod admission;
pub mod command;
pub mod controller;
pub mod interpreter;
pub mod planner;
pub mod retired;
pub mod rule;
pub mod scheduler;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::{Resolve, WorldId};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The directory for the output of `cargo xtask plugins` and for other test artifacts.
fn artifacts() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository().join("target"), PathBuf::from).join("orlop")
}

/// The directory of compiled plugins that test clusters share.
#[must_use]
pub fn compiled() -> PathBuf {
    artifacts().join("plugin-cache")
}

/// Returns the interfaces of a plugin kind and its world called `name`.
fn world(kind: &str, name: &str) -> (Resolve, WorldId) {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(repository().join("wit").join(kind)).unwrap();
    let world = resolve.select_world(&[package], Some(name)).unwrap();
    (resolve, world)
}

/// Assembles a text module and embeds the types of its world and a manifest.
fn module(text: &str, (resolve, world): &(Resolve, WorldId), manifest: &str) -> Vec<u8> {
    let mut module = wat::parse_str(text).unwrap();
    embed_component_metadata(&mut module, resolve, *world, StringEncoding::UTF8).unwrap();
    section(&mut module, "orlop:manifest", manifest.as_bytes());
    module
}

/// Appends a custom section.
pub fn section(module: &mut Vec<u8>, name: &str, data: &[u8]) {
    let mut body = Vec::new();
    leb128(&mut body, name.len());
    body.extend_from_slice(name.as_bytes());
    body.extend_from_slice(data);
    module.push(0);
    leb128(module, body.len());
    module.extend_from_slice(&body);
}

fn leb128(out: &mut Vec<u8>, mut value: usize) {
    loop {
        let byte = u8::try_from(value & 0x7f).unwrap();
        value >>= 7;
        if value == 0 {
            out.push(byte);
            return;
        }
        out.push(byte | 0x80);
    }
}

/// Returns the interpreter of Rego plugins.
///
/// # Panics
/// If it is missing: run `cargo xtask plugins` first.
#[must_use]
pub fn rego_interpreter() -> &'static [u8] {
    let path = artifacts().join("rego.wasm");
    fs::read(&path)
        .unwrap_or_else(|error| panic!("{}: {error}; run `cargo xtask plugins` first", path.display()))
        .leak()
}

/// Returns the name and module of each built-in plugin.
///
/// # Panics
/// If the plugins are missing: run `cargo xtask plugins` first.
#[must_use]
pub fn built_in() -> &'static [(&'static str, &'static [u8])] {
    static PLUGINS: LazyLock<Vec<(&str, &[u8])>> = LazyLock::new(|| {
        let directory = artifacts().join("plugins");
        let files = fs::read_dir(&directory).unwrap_or_else(|error| {
            panic!("{}: {error}; run `cargo xtask plugins` first", directory.display());
        });
        let mut plugins: Vec<(&str, &[u8])> = Vec::new();
        for path in files
            .map(|file| file.unwrap().path())
            .filter(|path| path.extension().is_some_and(|e| e == "wasm"))
        {
            let name = path.file_stem().unwrap().to_string_lossy().into_owned();
            plugins.push((name.leak(), fs::read(&path).unwrap().leak()));
        }
        plugins.sort_unstable();
        plugins
    });
    &PLUGINS
}
