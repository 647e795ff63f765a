//! A module in memory.

use orlop_plugin::{
    BundledModule, Compiled, Digest, InterpretedModule, Manifest, PluginError, Retired, Runtime,
};

/// A module that is ready to be verified and compiled.
pub enum Module {
    /// Decompressed.
    Bytes(Vec<u8>),
    /// A built-in plugin that shares its code with others.
    Bundled(BundledModule),
    /// A program that shares its interpreter with others.
    Interpreted(InterpretedModule),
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
            Self::Interpreted(module) => Ok(module.digest()),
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
            Self::Interpreted(module) => Ok(module.manifest().clone()),
        }
    }

    /// Returns the form of the module if this release no longer runs it.
    ///
    /// # Errors
    /// See [`orlop_plugin::retired`].
    pub fn retired(&self) -> Result<Option<Retired>, PluginError> {
        match self {
            Self::Bytes(bytes) => orlop_plugin::retired(bytes),
            Self::Bundled(_) => Ok(None),
            Self::Interpreted(module) => Ok(module.retired()),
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
            Self::Interpreted(module) => runtime.compile_interpreted(module),
        }
    }

    /// Returns the bytes, unless the module shares its code. The cluster never stores such a module in one piece.
    #[must_use]
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::Bundled(_) | Self::Interpreted(_) => None,
        }
    }
}
