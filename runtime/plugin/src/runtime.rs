//! Engines, the epoch clock and the cache of compiled code: one per process.

use crate::cache::Cache;
use crate::compile::Digest;
use crate::compiler::Compiler;
use crate::error::PluginError;
use crate::images::MAX_SPARSE_BYTES;
use crate::loaded::LoadedCode;
use crate::manifest::Kind;
use crate::observer::Observer;
use crate::precompiled::{Precompiled, Selected};
use crate::ticker::Ticker;
use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use wasmtime::component::Component;
use wasmtime::{Config, Engine, OptLevel, WasmFeatures};

/// An error from creating a [`Runtime`].
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The host lacks a feature that compiled code needs. Not retryable.
    #[error("the WebAssembly engine cannot run on this host")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// No thread could be started.
    #[error("the epoch thread could not be started")]
    Thread(#[source] io::Error),
    /// The cache directory is unusable. An operator must fix it.
    #[error("cannot use the compiled plugin cache {}", .directory.display())]
    Cache {
        /// The cache directory.
        directory: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Settings of a [`Runtime`].
#[derive(Clone, Debug, Default)]
pub struct RuntimeOptions {
    /// The directory for compiled code, created with mode 0700 if missing. `None` disables the on-disk cache.
    pub cache: Option<PathBuf>,
    /// A command that runs [`compile_from_stdin`](crate::compile_from_stdin), with the cache directory appended as its
    /// last argument. Without it, or without a cache, compilation runs in-process. Not supported for metered runtimes.
    pub compiler: Option<Vec<OsString>>,
    /// Native code that is used instead of compiling, if it matches the CPU and the engine.
    pub precompiled: Option<Precompiled>,
    /// If set, deadlines are measured in fuel at this rate instead of in time, so a call has the same outcome on every
    /// host. This slows code down and is meant for tests and replay.
    pub fuel_per_millisecond: Option<u64>,
    /// Gives every instance the same random numbers, which anyone who has the module can compute, and clocks that do
    /// not depend on the host's. Only for tests and simulations.
    pub predictable_random: bool,
    /// Receives logs and calls.
    pub observer: Option<Arc<dyn Observer>>,
}

/// Engines, epoch clock, code cache.
pub struct Runtime {
    hot: Engine,
    background: Engine,
    pub(crate) cache: Option<Cache>,
    pub(crate) loaded: LoadedCode,
    compiler: Option<Compiler>,
    precompiled: Option<Selected>,
    pub(crate) ticker: Arc<Ticker>,
    pub(crate) fuel_per_millisecond: Option<u64>,
    pub(crate) predictable_random: bool,
    pub(crate) observer: Option<Arc<dyn Observer>>,
}

impl Runtime {
    /// Creates the engines and starts the epoch thread.
    ///
    /// # Errors
    /// See [`RuntimeError`].
    pub fn new(options: &RuntimeOptions) -> Result<Self, RuntimeError> {
        let config = config(options.fuel_per_millisecond.is_some(), AddressSpace::of_process());
        let hot = Engine::new(&config).map_err(|e| RuntimeError::Engine(e.into()))?;
        let background = Engine::new(&config).map_err(|e| RuntimeError::Engine(e.into()))?;
        let ticker = Ticker::start(vec![hot.clone(), background.clone()]).map_err(RuntimeError::Thread)?;
        let cache = match &options.cache {
            None => None,
            Some(directory) => {
                let cache = Cache::open(directory, compatibility(&hot))
                    .map_err(|source| RuntimeError::Cache { directory: directory.clone(), source })?;
                cache.trim();
                Some(cache)
            }
        };
        let precompiled = options.precompiled.map(|code| code.select(&hot)).transpose().unwrap_or_else(|reason| {
            tracing::warn!(%reason, "the precompiled plugins cannot run on this host; compiling those that are not cached");
            None
        });

        Ok(Self {
            hot,
            background,
            cache,
            loaded: LoadedCode::default(),
            precompiled,
            compiler: options
                .compiler
                .clone()
                .filter(|_| options.fuel_per_millisecond.is_none())
                .map(Compiler::new),
            ticker: Arc::new(ticker),
            fuel_per_millisecond: options.fuel_per_millisecond,
            predictable_random: options.predictable_random,
            observer: options.observer.clone(),
        })
    }

    /// Scheduler and admission plugins share one engine; controllers have their own, so that a
    /// flood of slow reconciles never shares anything with what a request waits for.
    pub(crate) const fn engine(&self, kind: Kind) -> &Engine {
        match kind {
            Kind::Scheduler | Kind::Admission => &self.hot,
            Kind::Controller | Kind::Cloud | Kind::Planner => &self.background,
        }
    }

    pub(crate) fn cached(&self, engine: &Engine, digest: &Digest) -> Option<Component> {
        self.cache.as_ref()?.load(engine, digest)
    }

    /// Loads a built-in plugin's code from the binary. It is mapped from the cache if possible, so that code that never
    /// runs is not resident.
    pub(crate) fn precompiled(&self, engine: &Engine, digest: &Digest) -> Option<Component> {
        let code = self.precompiled.as_ref()?.unpack(digest)?;

        let mapped = self.cache.as_ref().and_then(|cache| {
            let _alone = cache.lock_compilation(digest);
            store(cache, engine, digest, code.bytes())
        });
        mapped.or_else(|| code.load(engine).ok())
    }

    /// Compiles in a child process and loads the result from the cache. Returns `None` if the caller must compile.
    ///
    /// # Errors
    /// Fails if the code is invalid.
    pub(crate) fn compile_in_child(
        &self,
        engine: &Engine,
        digest: &Digest,
        wasm: &[u8],
    ) -> Result<Option<Component>, PluginError> {
        let (Some(compiler), Some(cache)) = (&self.compiler, &self.cache) else { return Ok(None) };
        if !compiler.compile(wasm, cache.directory())? {
            return Ok(None);
        }
        let component = cache.load(engine, digest);
        if component.is_none() {
            tracing::warn!(%digest, "the compiler's output is not in the plugin cache; compiling in this process");
        }
        Ok(component)
    }

    /// Caches compiled code on disk if possible, and returns its memory-mapped form.
    pub(crate) fn remember(&self, engine: &Engine, digest: &Digest, component: Component) -> Component {
        let Some(cache) = &self.cache else { return component };
        cache.trim();
        let mapped = component.serialize().ok().and_then(|code| store(cache, engine, digest, &code));
        mapped.unwrap_or(component)
    }
}

fn store(cache: &Cache, engine: &Engine, digest: &Digest, code: &[u8]) -> Option<Component> {
    cache.store(engine, digest, code).unwrap_or_else(|error| {
        tracing::warn!(%error, "compiled plugin could not be cached");
        None
    })
}

/// The WebAssembly proposals that plugins may use. Each one is compiler and runtime code that a plugin can reach, so
/// the list does not follow wasmtime's defaults. Removing one would break the plugins that use it.
const PROPOSALS: WasmFeatures = WasmFeatures::WASM2
    .difference(WasmFeatures::GC_TYPES)
    .union(WasmFeatures::COMPONENT_MODEL)
    .union(WasmFeatures::EXTENDED_CONST)
    .union(WasmFeatures::FUNCTION_REFERENCES)
    .union(WasmFeatures::MULTI_MEMORY)
    .union(WasmFeatures::TAIL_CALL);

pub(crate) fn config(metered: bool, address_space: AddressSpace) -> Config {
    let mut config = Config::new();
    config
        .epoch_interruption(!metered)
        .consume_fuel(metered)
        .concurrency_support(false)
        .wasm_features(WasmFeatures::all(), false)
        .wasm_features(PROPOSALS, true)
        .cranelift_nan_canonicalization(metered)
        .generate_address_map(false)
        // Only external unwinders need this, and each plugin would register all its functions with the C library.
        .native_unwind_info(false)
        .memory_guaranteed_dense_image_size(MAX_SPARSE_BYTES)
        .max_wasm_stack(512 << 10)
        .parallel_compilation(true);
    if address_space == AddressSpace::Small {
        // Compiled code then checks bounds itself, and a memory that outgrows this is moved.
        config
            .memory_reservation(256 << 20)
            .memory_reservation_for_growth(256 << 20)
            .memory_guard_size(64 << 10);
    }
    if metered {
        // Fuel usage is unaffected, and compile time dominates golden tests.
        config.cranelift_opt_level(OptLevel::None);
    }
    config
}

/// Each instance normally reserves 4 GiB of addresses. The kernels of many arm64 boards give a process 512 GiB, which
/// would limit a master to about 120 instances.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressSpace {
    Large,
    Small,
}

impl AddressSpace {
    fn of_process() -> Self {
        use nix::sys::resource::{Resource, getrlimit};
        let limit = getrlimit(Resource::RLIMIT_AS).map_or(u64::MAX, |(soft, _)| soft);
        // Stacks are near the top of the address space.
        if limit.min((&raw const limit).addr() as u64) < 1 << 43 { Self::Small } else { Self::Large }
    }
}

/// Returns a key for the engine's settings and for the way this crate builds components.
pub(crate) fn compatibility(engine: &Engine) -> String {
    let mut hasher = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    env!("CARGO_PKG_VERSION").hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}
