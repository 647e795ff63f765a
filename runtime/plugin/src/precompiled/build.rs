//! Compiles plugins for any CPU of this architecture, instead of for the one that builds the binary.

use super::PROBE;
use super::archive::{self, Archive, Modules};
use crate::compile::{Digest, chain, to_component};
use crate::error::PluginError;
use crate::runtime::{AddressSpace, compatibility, config};
use std::collections::BTreeMap;
use std::io;
use wasmtime::Engine;

/// The features of x86-64-v2, which CPUs have had since 2009 and which hypervisors offer by default.
const CPU_FEATURES: &[&str] = if cfg!(target_arch = "x86_64") {
    &["has_sse3", "has_ssse3", "has_sse41", "has_sse42", "has_popcnt", "has_cmpxchg16b"]
} else {
    &[]
};

/// Both sizes are common on arm64, where compiling also takes the longest.
const ADDRESS_SPACES: &[AddressSpace] = if cfg!(target_arch = "aarch64") {
    &[AddressSpace::Large, AddressSpace::Small]
} else {
    &[AddressSpace::Large]
};

/// An error from [`precompile`].
#[derive(Debug, thiserror::Error)]
pub enum PrecompileError {
    /// A module is not a valid plugin.
    #[error(transparent)]
    Module(#[from] PluginError),
    /// wasmtime rejected the settings or a module's code.
    #[error("cannot compile: {0}")]
    Engine(String),
    /// zstd failed.
    #[error("cannot compress the compiled code")]
    Compression(#[from] io::Error),
}

impl From<wasmtime::Error> for PrecompileError {
    fn from(error: wasmtime::Error) -> Self {
        Self::Engine(chain(&error))
    }
}

/// Returns the archive for [`Precompiled::new`](super::Precompiled::new), or `None` if the `previous` one is up to date.
/// Only modules that it lacks are compiled.
///
/// # Errors
/// See [`PrecompileError`].
pub fn precompile(modules: &[Vec<u8>], previous: &[u8]) -> Result<Option<Vec<u8>>, PrecompileError> {
    let previous = unpack_all(previous).unwrap_or_default();

    let mut engines = BTreeMap::new();
    for &address_space in ADDRESS_SPACES {
        let engine = portable_engine(address_space)?;
        let key = compatibility(&engine);

        let mut compiled = Modules::new();
        for wasm in modules.iter().map(Vec::as_slice).chain([PROBE]) {
            let digest = Digest::of(wasm).hex();
            let code = match previous.get(&key).and_then(|modules| modules.get(&digest)) {
                Some(code) => code.clone(),
                None => engine.precompile_component(&to_component(wasm)?)?,
            };
            compiled.insert(digest, code);
        }
        engines.insert(key, compiled);
    }

    if engines == previous { Ok(None) } else { Ok(Some(archive::pack(&engines)?)) }
}

fn unpack_all(bytes: &[u8]) -> Option<BTreeMap<String, Modules>> {
    let (archive, variants) = Archive::parse(bytes)?;

    let mut engines = BTreeMap::<_, Modules>::new();
    for variant in variants {
        let modules = engines.entry(variant.engine).or_default();
        for (digest, entry) in variant.modules {
            modules.insert(digest, archive.unpack(&entry).ok()?);
        }
    }
    Some(engines)
}

#[expect(unsafe_code, reason = "some of Cranelift's flags are unsound")]
fn portable_engine(address_space: AddressSpace) -> wasmtime::Result<Engine> {
    let mut config = config(false, address_space);

    // An explicit target turns off the detection of this CPU's features.
    config.target(&format!("{}-unknown-linux-gnu", std::env::consts::ARCH))?;
    for feature in CPU_FEATURES {
        // SAFETY: wasmtime does not load code on a CPU that lacks one of its features.
        unsafe { config.cranelift_flag_enable(feature) };
    }
    Engine::new(&config)
}
