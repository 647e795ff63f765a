//! Asks a module for its manifest, through `orlop:extensions/description`.

use crate::compile::{Compiled, Digest};
use crate::error::PluginError;
use crate::instance::{PluginOptions, Store, World, exported, refused};
use crate::manifest::{Kind, Manifest};
use crate::runtime::Runtime;
use crate::source::ModuleParts;
use std::sync::Arc;
use wasmtime::component::{Instance, TypedFunc};

/// Provides the limits of a module that has no manifest yet.
const PROVISIONAL: &[u8] = br#"{"manifestVersion": 1, "name": "build", "kind": "controller", "controller": {},
    "world": "orlop:controller/controller@1.0.0", "limits": {"memoryBytes": 536870912, "deadlineMilliseconds": 30000}}"#;

struct Description(TypedFunc<(), (Result<String, String>,)>);

impl World for Description {
    const KIND: Kind = Kind::Controller;

    fn new(store: &mut Store, instance: &Instance, _manifest: &Manifest) -> wasmtime::Result<Self> {
        exported(store, instance, "orlop:extensions/description@1.0.0", "describe").map(Self)
    }
}

impl Runtime {
    /// Runs a module in the sandbox, and returns the manifest that it generates, without validating it. If the module
    /// has a source section, even an empty one, adding the manifest does not compile it again.
    ///
    /// # Errors
    /// Returns [`PluginError::Refused`] with the module's message if its program or its declarations are invalid.
    pub fn describe(&self, wasm: &[u8]) -> Result<String, PluginError> {
        let ModuleParts { code, source } = ModuleParts::split(wasm)?;
        let digest = Digest::of(code);
        let compiled = Compiled {
            digest,
            manifest: Arc::new(Manifest::parse(PROVISIONAL)?),
            code: self.shared_code(Description::KIND, &digest, || Ok(code.into()))?,
            source: source.map(Arc::from),
        };
        let plugin =
            self.link::<Description>(&compiled, PluginOptions::from_manifest(compiled.manifest()))?;

        let (manifest,) = plugin.start(None)?.call(|world, store| world.0.call(store, ()))?;
        manifest.map_err(|message| refused("describe", &message))
    }
}
