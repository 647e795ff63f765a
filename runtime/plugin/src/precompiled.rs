//! Native code for the built-in plugins, compiled when the binary is built.
//!
//! This code runs without validation, so it is read only from the binary itself, and is found by a digest that this
//! process computed from a module's bytes.

mod archive;
mod build;

pub use build::{PrecompileError, precompile};

use crate::compile::{Digest, chain};
use archive::{Archive, Variant};
use std::fmt;
use wasmtime::Engine;
use wasmtime::component::Component;

/// An empty component. Each variant contains its code, which an engine loads only if it can load all the others.
const PROBE: &[u8] = b"\0asm\x0d\0\x01\0";
/// The largest page size of the supported architectures.
const MAX_PAGE_SIZE: usize = 64 << 10;

/// The precompiled plugins in this binary.
#[derive(Clone, Copy)]
pub struct Precompiled(&'static [u8]);

impl Precompiled {
    /// # Safety
    /// `archive` must be the output of [`precompile`], embedded with `include_bytes!`.
    #[must_use]
    #[expect(unsafe_code, reason = "the caller vouches for native code")]
    pub const unsafe fn new(archive: &'static [u8]) -> Self {
        Self(archive)
    }

    /// Returns the variant that `engine` can run on this CPU.
    pub(crate) fn select(self, engine: &Engine) -> Result<Selected, Unusable> {
        let (archive, variants) = Archive::parse(self.0).ok_or(Unusable::Damaged)?;

        let mut first_error = None;
        for variant in variants {
            let selected = Selected { source: self, archive, variant };
            let probe = selected.unpack(&Digest::of(PROBE)).ok_or(Unusable::Damaged)?;
            match probe.load(engine) {
                Ok(_) => return Ok(selected),
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        Err(first_error.unwrap_or(Unusable::Damaged))
    }

    /// Removes the archive's pages from the resident set, because each part is read only once.
    #[expect(unsafe_code, reason = "madvise has no safe interface")]
    fn release_pages(self) {
        let aligned = self.0.get(self.0.as_ptr().align_offset(MAX_PAGE_SIZE)..).unwrap_or_default();
        let length = aligned.len() - aligned.len() % MAX_PAGE_SIZE;

        // SAFETY: these whole pages are read-only data of the executable (see `new`), so the kernel maps the same bytes
        // again when they are next read.
        unsafe { nix::libc::madvise(aligned.as_ptr().cast_mut().cast(), length, nix::libc::MADV_DONTNEED) };
    }
}

impl fmt::Debug for Precompiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Precompiled").finish_non_exhaustive()
    }
}

/// Why precompiled code cannot run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("the binary is damaged")]
    Damaged,
    #[error("{0}")]
    Incompatible(String),
}

/// The precompiled plugins that match an engine.
pub(crate) struct Selected {
    source: Precompiled,
    archive: Archive<'static>,
    variant: Variant,
}

impl Selected {
    /// Returns the code of the module with this digest, if it is a built-in plugin.
    pub(crate) fn unpack(&self, digest: &Digest) -> Option<NativeCode> {
        let entry = self.variant.modules.get(&digest.hex())?;
        let code = self.archive.unpack(entry);
        self.source.release_pages();

        code.inspect_err(|error| tracing::warn!(%digest, %error, "precompiled plugin is damaged"))
            .ok()
            .map(NativeCode)
    }
}

/// A serialized component from the binary's archive.
pub(crate) struct NativeCode(Vec<u8>);

impl NativeCode {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Copies the code to executable memory.
    #[expect(unsafe_code, reason = "loading compiled code is inherently unsafe")]
    pub(crate) fn load(&self, engine: &Engine) -> Result<Component, Unusable> {
        // SAFETY: `precompile` produced these bytes (see `Precompiled::new`), and zstd has verified their checksum.
        // wasmtime checks its version, its settings and the CPU's features.
        unsafe { Component::deserialize(engine, &self.0) }
            .map_err(|error| Unusable::Incompatible(chain(&error)))
    }
}
