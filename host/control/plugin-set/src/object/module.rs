//! A module in memory.

use orlop_plugin::{BundledModule, Compiled, Digest, Manifest, PluginError, Runtime};

/// A module that is ready to be verified and compiled.
pub enum Module {
    /// Decompressed.
    Bytes(Vec<u8>),
    /// A built-in plugin that shares its code with others.
    Bundled(BundledModule),
}

impl Module {
    /// Returns the digest.
    ///
    /// # Errors
    /// Fails if the binary is damaged.
    pub fn digest(&self) -> Result<Digest, PluginError> {
        match self {
            Self::Bytes(bytes) => Ok(Digest::of(bytes)),
            Self::Bundled(module) => module.digest(),
        }
    }

    /// Returns the manifest.
    ///
    /// # Errors
    /// See [`orlop_plugin::manifest_of`].
    pub fn manifest(&self) -> Result<Manifest, PluginError> {
        match self {
            Self::Bytes(bytes) => orlop_plugin::manifest_of(bytes),
            Self::Bundled(module) => module.manifest(),
        }
    }

    /// Compiles the module. `digest` must be the result of [`Self::digest`].
    ///
    /// # Errors
    /// See [`Runtime::compile`].
    pub fn compile(&self, runtime: &Runtime, digest: Digest) -> Result<Compiled, PluginError> {
        match self {
            Self::Bytes(bytes) => runtime.compile_known(bytes, digest),
            Self::Bundled(module) => runtime.compile_bundled(*module),
        }
    }

    /// Returns the bytes, unless the module is bundled. The cluster never stores such a module.
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::Bundled(_) => None,
        }
    }
}
