//! The module of a built-in plugin, as the binary stores it.

use super::{ModuleError, read_module};

/// A module in the binary.
#[derive(Clone, Copy)]
pub enum EmbeddedModule {
    /// Not compressed.
    Plain(&'static [u8]),
    /// Compressed with zstd.
    Compressed {
        /// The module.
        frame: &'static [u8],
        /// Shared by all modules, because most of their code is from the same libraries.
        dictionary: &'static [u8],
    },
}

impl EmbeddedModule {
    /// Returns the WebAssembly module.
    ///
    /// # Errors
    /// If it is corrupt, or was compressed with another dictionary.
    pub fn unpack(self) -> Result<Vec<u8>, ModuleError> {
        match self {
            Self::Plain(module) => Ok(module.to_vec()),
            Self::Compressed { frame, dictionary } => zstd::Decoder::with_dictionary(frame, dictionary)
                .and_then(read_module)
                .map_err(ModuleError::Compression),
        }
    }
}

impl std::fmt::Debug for EmbeddedModule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmbeddedModule").finish_non_exhaustive()
    }
}
