//! The module of a built-in plugin, as the binary stores it.

use super::{Module, ModuleError, read_module};
use orlop_plugin::{BundledModule, Manifest};

/// A module in the binary.
#[derive(Clone, Copy)]
pub enum EmbeddedModule {
    /// Not compressed.
    Plain(&'static [u8]),
    /// Compressed with zstd.
    Compressed(&'static [u8]),
    /// Shares its code with other modules.
    Bundled(BundledModule),
}

impl EmbeddedModule {
    /// Returns the module. This is cheap for a bundled one, unlike [`Self::unpack`].
    ///
    /// # Errors
    /// If it is corrupt.
    pub fn load(self) -> Result<Module, ModuleError> {
        match self {
            Self::Bundled(module) => Ok(Module::Bundled(module)),
            Self::Plain(_) | Self::Compressed(_) => self.unpack().map(Module::Bytes),
        }
    }

    /// Returns the manifest, unless the module is corrupt.
    #[must_use]
    pub fn manifest(self) -> Option<Manifest> {
        self.load().ok()?.manifest().ok()
    }

    /// Returns the bytes of the module.
    ///
    /// # Errors
    /// If it is corrupt.
    pub fn unpack(self) -> Result<Vec<u8>, ModuleError> {
        let bytes = match self {
            Self::Plain(module) => Ok(module.to_vec()),
            Self::Compressed(frame) => zstd::Decoder::with_buffer(frame).and_then(read_module),
            Self::Bundled(module) => module.join().map_err(std::io::Error::other),
        };
        bytes.map_err(ModuleError::Compression)
    }
}

impl std::fmt::Debug for EmbeddedModule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmbeddedModule").finish_non_exhaustive()
    }
}
