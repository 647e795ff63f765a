//! Linked plugins and their instances: deadlines, limits, logging and failure handling.

use crate::clocks::ClockMode;
use crate::compile::{Compiled, Digest, chain};
use crate::crash::{CrashReport, cut};
use crate::deadline::Deadline;
use crate::error::PluginError;
use crate::limits::{LimitExceeded, Limiter, Limits};
use crate::log::{Log, MAX_LOG_BYTES, Quota};
use crate::manifest::{Kind, Manifest, kinds};
use crate::metrics::{self, Sample, Samples};
use crate::observer::{Exchange, ObservedCall, Observer};
use crate::random::{Random, Seed};
use crate::round::Round;
use crate::runtime::Runtime;
use crate::ticker::Ticker;
use crate::wasi::{self, Stop, Wasi};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use wasmtime::component::{ComponentNamedList, InstancePre, Lift, Linker, Lower, TypedFunc};
use wasmtime::{Trap, UpdateDeadline};

/// The wasmtime store that is passed to bindings.
pub type Store = wasmtime::Store<HostState>;

const LIFECYCLE: &str = "orlop:types/lifecycle@1.0.0";
const INTERPRETER: &str = "orlop:extensions/interpreter@1.0.0";
const LOG: &str = "orlop:types/log@1.0.0";
/// The number of messages that [`Plugin::report_ignored`] remembers.
const MAX_IGNORED: usize = 64;

/// One kind of plugin: the generated bindings of its world.
pub trait World: Sized + Send + 'static {
    /// The kind that the manifest must declare.
    const KIND: Kind;

    /// Defines the imports of this world other than the log.
    ///
    /// # Errors
    /// Returns the linker's error.
    fn offer(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
        let _ = linker;
        Ok(())
    }

    /// Checks at link time that the component exports what its manifest declares.
    ///
    /// # Errors
    /// Returns [`PluginError::Incompatible`], which names the missing export.
    fn check(pre: &InstancePre<HostState>, manifest: &Manifest) -> Result<(), PluginError> {
        let _ = (pre, manifest);
        Ok(())
    }

    /// Looks up the exports of the world.
    ///
    /// # Errors
    /// Returns the error of the generated `new`, which names the export that is missing or has the wrong type.
    fn new(
        store: &mut Store,
        instance: &wasmtime::component::Instance,
        manifest: &Manifest,
    ) -> wasmtime::Result<Self>;
}

/// The operator's settings for running a plugin.
#[derive(Clone, Debug)]
pub struct PluginOptions {
    /// Name in the log.
    pub name: String,
    /// JSON object for `init`.
    pub config: Vec<u8>,
    /// Limits of each instance.
    pub limits: Limits,
    /// The default deadline of a call.
    pub deadline: Duration,
}

impl PluginOptions {
    /// Returns the settings that the manifest requests, with an empty configuration.
    #[must_use]
    pub fn from_manifest(manifest: &Manifest) -> Self {
        Self {
            name: manifest.name.clone(),
            config: b"{}".to_vec(),
            limits: manifest.limits.limits(),
            deadline: manifest.limits.deadline(manifest.kind),
        }
    }
}

/// Data of a store: limits and log.
pub struct HostState {
    limiter: Limiter,
    plugin: Arc<str>,
    pub(crate) log: Log,
    pub(crate) crash: CrashReport,
    pub(crate) samples: Samples,
    observer: Option<Arc<dyn Observer>>,
    pub(crate) wasi: Option<Box<Wasi>>,
    /// See [`Slot::repeat_seed`].
    next_seed: Option<Seed>,
    /// Set for a cloud plugin during an operation.
    pub(crate) https: Option<Box<dyn crate::cloud::Https>>,
    /// Set for a handler during a call.
    pub(crate) run: Option<crate::controller::steps::Run>,
    /// The deadline of the current call, or `None` if fuel is metered instead.
    deadline: Option<Deadline>,
}

impl HostState {
    /// Every host function must call this first. The engine checks the deadline only in loops and on function entry,
    /// and a straight sequence of host calls passes neither.
    ///
    /// # Errors
    /// Fails if the current call has missed its deadline.
    pub(crate) fn check_deadline(&self) -> wasmtime::Result<()> {
        match &self.deadline {
            Some(deadline) if deadline.left().is_none() => Err(wasmtime::Error::new(Trap::Interrupt)),
            _ => Ok(()),
        }
    }

    /// See [`Deadline::exclude_wait`].
    pub(crate) fn exclude_wait(&mut self, waited: Duration) {
        if let Some(deadline) = &mut self.deadline {
            deadline.exclude_wait(waited);
        }
        if let Some(wasi) = &mut self.wasi {
            wasi.clocks.resume();
        }
    }

    /// Bytes of linear memory that the instance holds.
    #[must_use]
    pub const fn memory_bytes(&self) -> usize {
        self.limiter.memory()
    }

    /// Whether the running call has used nothing but its arguments, and has had no effect but its result.
    pub(crate) fn is_call_repeatable(&mut self) -> bool {
        wasi::flush(self);
        let has_used_wasi =
            self.wasi.as_ref().is_some_and(|wasi| wasi.clocks.was_used() || wasi.random.was_used());
        !has_used_wasi && self.log.is_empty() && self.samples.is_empty()
    }

    fn begin_call(&mut self) {
        if let Some(wasi) = &mut self.wasi {
            wasi.random.begin_call(self.next_seed.take());
        }
        self.crash.clear();
        self.samples.take();
    }

    fn end_call(&mut self) {
        wasi::flush(self);
        self.log.end_call();
    }

    pub(crate) fn log(&mut self, level: u32, message: &str) {
        if level == 0 {
            self.crash.log_error(cut(message, MAX_LOG_BYTES));
        }
        self.log.add(level, message);
    }
}

/// A plugin that is linked and ready to make instances of world `W`. Share it as `Arc<Plugin<W>>`.
pub struct Plugin<W> {
    pre: InstancePre<HostState>,
    source: Option<Arc<[u8]>>,
    manifest: Arc<Manifest>,
    digest: Digest,
    options: PluginOptions,
    name: Arc<str>,
    ticker: Arc<Ticker>,
    fuel_per_millisecond: Option<u64>,
    observer: Option<Arc<dyn Observer>>,
    /// `None` if the plugin does not import WASI.
    wasi: Option<ClockMode>,
    clock_reads: Arc<AtomicU64>,
    predictable_random: bool,
    has_used_random: AtomicBool,
    ignored: Mutex<HashSet<String>>,
    log_quota: Arc<Quota>,
    world: std::marker::PhantomData<fn() -> W>,
}

impl Runtime {
    /// Links compiled code to the imports of world `W`, without running it.
    ///
    /// # Errors
    /// Returns [`PluginError::Incompatible`] if the manifest names another kind of world or an import is not offered.
    pub fn link<W: World>(
        &self,
        compiled: &Compiled,
        options: PluginOptions,
    ) -> Result<Plugin<W>, PluginError> {
        let manifest = compiled.manifest.clone();
        if manifest.kind != W::KIND {
            let message = format!("it is a {} plugin, not a {} plugin", manifest.kind, W::KIND);
            return Err(PluginError::Incompatible { message });
        }
        let (pre, wasi) = linker(self.engine(W::KIND))
            .and_then(|mut linker| {
                W::offer(&mut linker)?;
                let wasi = wasi::define(&mut linker, &compiled.code.component)?;
                Ok((linker.instantiate_pre(&compiled.code.component)?, wasi))
            })
            .map_err(|e| PluginError::Incompatible { message: chain(&e) })?;
        W::check(&pre, &manifest)?;
        Ok(Plugin {
            pre,
            source: compiled.source.clone().filter(|source| !source.is_empty()),
            manifest,
            digest: compiled.digest,
            name: options.name.as_str().into(),
            options,
            ticker: self.ticker.clone(),
            fuel_per_millisecond: self.fuel_per_millisecond,
            observer: self.observer.clone(),
            wasi: wasi.then(|| ClockMode::of(&compiled.manifest, self.predictable_random)),
            clock_reads: Arc::default(),
            predictable_random: self.predictable_random,
            has_used_random: AtomicBool::new(false),
            ignored: Mutex::default(),
            log_quota: Arc::default(),
            world: std::marker::PhantomData,
        })
    }
}

fn linker(engine: &wasmtime::Engine) -> wasmtime::Result<Linker<HostState>> {
    let mut linker = Linker::<HostState>::new(engine);
    linker.instance(LOG)?.func_wrap(
        "log",
        |mut store: wasmtime::StoreContextMut<'_, HostState>, (level, message): (u32, String)| {
            store.data().check_deadline()?;
            store.data_mut().log(level, &message);
            Ok(())
        },
    )?;
    metrics::define(&mut linker)?;
    crate::controller::steps::define(&mut linker)?;
    Ok(linker)
}

impl<W: World> Plugin<W> {
    pub(crate) fn exports(&self, interface: &str) -> bool {
        self.pre.component().get_export_index(None, interface).is_some()
    }

    /// The manifest.
    #[must_use]
    pub const fn manifest(&self) -> &Arc<Manifest> {
        &self.manifest
    }

    /// Returns the digest of the original bytes.
    #[must_use]
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the plugin's settings.
    #[must_use]
    pub const fn options(&self) -> &PluginOptions {
        &self.options
    }

    /// Whether a [`Slot::call`] has used random numbers. Equal calls may then have different results.
    #[must_use]
    pub fn has_used_random(&self) -> bool {
        self.has_used_random.load(Ordering::Acquire)
    }

    /// The number of calls that have read the wall clock, on all instances. Their results may not hold at another time.
    #[must_use]
    pub fn clock_reads(&self) -> u64 {
        self.clock_reads.load(Ordering::Acquire)
    }

    /// Whether its calls are being recorded.
    #[must_use]
    pub fn is_observed(&self) -> bool {
        self.observer.as_ref().is_some_and(|observer| observer.listens(&self.name))
    }

    /// Adds an error that the host observed to the plugin's log.
    pub fn log_error(&self, message: &str) {
        if let Some(observer) = &self.observer {
            observer.log(&self.name, 0, cut(message, MAX_LOG_BYTES));
        }
    }

    /// Adds a warning from the host to the plugin's log.
    pub fn log_warning(&self, message: &str) {
        if let Some(observer) = &self.observer {
            observer.log(&self.name, 1, cut(message, MAX_LOG_BYTES));
        }
    }

    /// Reports that the host ignores a part of a result. A recent message is not repeated.
    pub fn report_ignored(&self, message: &str) {
        let message = cut(message, MAX_LOG_BYTES);
        let mut reported = self.ignored.lock();
        if reported.len() == MAX_IGNORED {
            reported.clear();
        }
        let is_new = reported.insert(message.to_owned());
        drop(reported);

        if let Some(observer) = self.observer.as_ref().filter(|_| is_new) {
            observer.ignored(&self.name, message);
        }
    }

    /// Creates an instance and calls its `init`.
    ///
    /// # Errors
    /// Returns [`PluginError::Incompatible`] if exports are missing, [`PluginError::Refused`] if `init` returns an
    /// error, or any error of a call.
    pub fn instantiate(&self) -> Result<Instance<W>, PluginError> {
        self.start(Some(&kinds::add_to_config(&self.manifest.kinds, &self.options.config)))
    }

    /// Creates an instance and loads its program. Calls `init` only if there is a configuration.
    pub(crate) fn start(&self, config: Option<&[u8]>) -> Result<Instance<W>, PluginError> {
        let random = Random::new(self.predictable_random.then_some(self.digest));
        // Without a configuration, the program only generates its manifest, which must not depend on the time.
        let mode = self.wasi.map(|mode| if config.is_some() { mode } else { ClockMode::BUILD });
        let state = HostState {
            limiter: Limiter::new(self.options.limits),
            plugin: self.name.clone(),
            log: Log::new(self.name.clone(), self.observer.clone(), self.log_quota.clone()),
            crash: CrashReport::default(),
            samples: Samples::new(self.manifest.clone()),
            observer: self.observer.clone(),
            wasi: mode.map(|mode| Box::new(Wasi::new(random, mode))),
            next_seed: None,
            https: None,
            run: None,
            deadline: None,
        };
        let mut store = Store::new(self.pre.engine(), state);
        store.limiter(|state| &mut state.limiter);
        store.set_hostcall_fuel(self.options.limits.output_bytes);
        store.epoch_deadline_callback(|store| {
            let left = store.data().deadline.as_ref().and_then(Deadline::left);
            Ok(left.map_or(UpdateDeadline::Interrupt, |left| UpdateDeadline::Continue(Ticker::ticks(left))))
        });
        let clock = Clock { ticker: self.ticker.clone(), fuel_per_millisecond: self.fuel_per_millisecond };
        // Startup may initialize tables or parse a program, so it gets the deadline of a slow call.
        let minimum = Duration::from_millis(if self.source.is_some() { 5000 } else { 250 });
        let deadline = self.options.deadline.max(minimum);
        let running = self.ticker.running();
        clock.start(&mut store, deadline);
        let failed = |store: &mut Store, error: &wasmtime::Error| {
            store.data_mut().end_call();
            classify(store, deadline, error)
        };
        let raw = self.pre.instantiate(&mut store).map_err(|e| failed(&mut store, &e))?;
        let incompatible = |error| PluginError::Incompatible { message: chain(&error) };
        let world = W::new(&mut store, &raw, &self.manifest).map_err(incompatible)?;
        let self_test = exported(&mut store, &raw, LIFECYCLE, "self-test").map_err(incompatible)?;

        for (interface, name, argument) in
            [(INTERPRETER, "load", self.source.as_deref()), (LIFECYCLE, "init", config)]
        {
            let Some(argument) = argument else { continue };
            let function: Startup<'_> = exported(&mut store, &raw, interface, name).map_err(incompatible)?;
            let (answer,) = function.call(&mut store, (argument,)).map_err(|e| failed(&mut store, &e))?;
            store.data_mut().end_call();
            answer.map_err(|message| refused(name, &message))?;
        }

        drop(running);
        clock.stop(&store, deadline);
        let clock_reads = self.clock_reads.clone();
        Ok(Instance {
            store,
            world,
            self_test,
            gone: false,
            deadline: self.options.deadline,
            clock,
            clock_reads,
        })
    }

    /// Creates an instance and runs its self-test.
    ///
    /// # Errors
    /// See [`Plugin::instantiate`]. Returns [`PluginError::Refused`] if the self-test fails.
    pub fn self_test(&self) -> Result<Instance<W>, PluginError> {
        let mut instance = self.instantiate()?;
        let self_test = instance.self_test;
        let (answer,) = instance.call_within(Duration::from_secs(1), |_, store| self_test.call(store, ()))?;
        answer.map(|()| instance).map_err(|message| refused("self-test", &message))
    }
}

type Startup<'a> = TypedFunc<(&'a [u8],), (Result<(), String>,)>;
type SelfTest = TypedFunc<(), (Result<(), String>,)>;

pub(crate) fn refused(stage: &'static str, message: &str) -> PluginError {
    PluginError::Refused { stage, message: cut(message, MAX_LOG_BYTES).to_owned() }
}

/// Looks up a function of an exported interface.
pub(crate) fn exported<P: ComponentNamedList + Lower, R: ComponentNamedList + Lift>(
    store: &mut Store,
    instance: &wasmtime::component::Instance,
    interface: &str,
    name: &str,
) -> wasmtime::Result<TypedFunc<P, R>> {
    let missing = || wasmtime::Error::msg(format!("the export `{name}` of `{interface}` is missing"));
    let at = instance.get_export_index(&mut *store, None, interface).ok_or_else(missing)?;
    let function = instance.get_export_index(&mut *store, Some(&at), name).ok_or_else(missing)?;
    instance.get_typed_func(store, function)
}

/// One instance in its own store. It accepts no calls after its first failure.
pub struct Instance<W> {
    store: Store,
    world: W,
    self_test: SelfTest,
    gone: bool,
    deadline: Duration,
    clock: Clock,
    /// See [`Plugin::clock_reads`].
    clock_reads: Arc<AtomicU64>,
}

/// Enforces deadlines, in time or in fuel.
struct Clock {
    ticker: Arc<Ticker>,
    fuel_per_millisecond: Option<u64>,
}

impl Clock {
    fn fuel(&self, deadline: Duration) -> Option<u64> {
        let milliseconds = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        Some(self.fuel_per_millisecond?.saturating_mul(milliseconds))
    }

    fn start(&self, store: &mut Store, deadline: Duration) {
        if let Some(wasi) = &mut store.data_mut().wasi {
            wasi.clocks.begin_call(deadline);
        }

        store.set_epoch_deadline(Ticker::ticks(deadline));
        let Some(fuel) = self.fuel(deadline) else {
            store.data_mut().deadline = Some(Deadline::from_now(deadline));
            return;
        };
        // This fails only if the engine does not meter fuel.
        let _ = store.set_fuel(fuel);
    }

    /// Reports the cost of the call to the observer.
    fn stop(&self, store: &Store, deadline: Duration) {
        let state = store.data();
        if let Some(observer) = &state.observer {
            let burnt = self.fuel(deadline).map_or(0, |given| {
                let left = store.get_fuel().unwrap_or(given);
                given.saturating_sub(left)
            });
            observer.called(&state.plugin, burnt, state.memory_bytes());
        }
    }
}

impl<W: World> Instance<W> {
    /// Calls the guest with the plugin's own deadline; `f` may make several calls, which share it.
    ///
    /// # Errors
    /// [`PluginError`]; the instance is [`Instance::is_gone`] afterwards.
    pub fn call<R>(
        &mut self,
        f: impl FnOnce(&W, &mut Store) -> wasmtime::Result<R>,
    ) -> Result<R, PluginError> {
        self.call_within(self.deadline, f)
    }

    /// Like [`Instance::call`], with an explicit deadline.
    ///
    /// # Errors
    /// See [`Instance::call`].
    pub fn call_within<R>(
        &mut self,
        deadline: Duration,
        f: impl FnOnce(&W, &mut Store) -> wasmtime::Result<R>,
    ) -> Result<R, PluginError> {
        if self.gone {
            return Err(PluginError::Gone);
        }
        let _running = self.clock.ticker.running();
        self.store.data_mut().begin_call();
        self.clock.start(&mut self.store, deadline);
        let answer = f(&self.world, &mut self.store);
        self.store.data_mut().end_call();
        self.clock.stop(&self.store, deadline);
        if self.time_read().is_some() {
            self.clock_reads.fetch_add(1, Ordering::AcqRel);
        }

        answer.map_err(|error| {
            self.gone = true;
            classify(&self.store, deadline, &error)
        })
    }

    /// Like [`Instance::call`], but an error from `check` also counts as a plugin failure.
    ///
    /// # Errors
    /// Returns the error of the call or of `check`. In both cases the instance is [`Instance::is_gone`] afterwards.
    pub fn call_checked<R, T>(
        &mut self,
        f: impl FnOnce(&W, &mut Store) -> wasmtime::Result<R>,
        check: impl FnOnce(&W, R) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        let answer = self.call(f)?;
        let checked = check(&self.world, answer);
        self.gone = checked.is_err();
        checked
    }

    /// Sets the wall clock of the following calls, in milliseconds since the Unix epoch. With `None`, it is the host's
    /// clock in a cluster, and a fixed time in tests.
    pub fn set_time(&mut self, unix_millis: Option<u64>) {
        if let Some(wasi) = &mut self.store.data_mut().wasi {
            wasi.clocks.set_time(unix_millis);
        }
    }

    pub(crate) fn has_clock(&self) -> bool {
        self.store.data().wasi.is_some()
    }

    fn time_read(&self) -> Option<u64> {
        self.store.data().wasi.as_ref()?.clocks.time_read()
    }

    pub(crate) const fn world_mut(&mut self) -> &mut W {
        &mut self.world
    }

    /// Marks the instance as failed because it returned an invalid result.
    pub const fn poison(&mut self) {
        self.gone = true;
    }

    /// Whether it failed and must be dropped.
    #[must_use]
    pub const fn is_gone(&self) -> bool {
        self.gone
    }

    /// Bytes of linear memory that it holds.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.store.data().memory_bytes()
    }
}

fn classify(store: &Store, deadline: Duration, error: &wasmtime::Error) -> PluginError {
    if let Some(LimitExceeded { what, limit }) = error.downcast_ref() {
        return PluginError::MemoryLimit { what, limit: *limit };
    }
    let reported = store.data().crash.message();
    let explained = |what: &dyn std::fmt::Display| match &reported {
        Some(reported) => format!("{reported} ({what})"),
        None => what.to_string(),
    };
    match error.downcast_ref::<Stop>() {
        Some(stop @ Stop::Exit(_)) => return PluginError::Trap { message: explained(stop) },
        Some(Stop::Denied(message)) => return PluginError::Denied { message: message.clone() },
        None => {}
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::Interrupt | Trap::OutOfFuel) => PluginError::Deadline { deadline },
        // Every language aborts with this instruction, so naming it adds nothing to the guest's message.
        Some(trap @ Trap::UnreachableCodeReached) => {
            PluginError::Trap { message: reported.unwrap_or_else(|| trap.to_string()) }
        }
        Some(trap) => PluginError::Trap { message: explained(trap) },
        // wasmtime does not export the type of this error.
        None if error.root_cause().to_string().contains("fuel allocated for hostcalls") => {
            let limit = store.hostcall_fuel();
            PluginError::bad_output(format!(
                "it is larger than the limit of {limit} bytes; return less in one call"
            ))
        }
        None => PluginError::BadOutput { message: chain(error) },
    }
}

/// Holds one instance of a plugin, which is created on demand and replaced after a failure.
pub struct Slot<W> {
    plugin: Arc<Plugin<W>>,
    instance: Option<Instance<W>>,
    next_seed: Option<Seed>,
    last_seed: Option<Seed>,
    next_time: Option<u64>,
    last_time: Option<u64>,
    next_round: Round,
    /// How long the latest call of a handler waited for its steps.
    pub(crate) suspended: Duration,
}

impl<W: World> Slot<W> {
    /// An empty slot.
    #[must_use]
    pub fn new(plugin: Arc<Plugin<W>>) -> Self {
        Self {
            plugin,
            instance: None,
            next_seed: None,
            last_seed: None,
            next_time: None,
            last_time: None,
            next_round: Round::default(),
            suspended: Duration::ZERO,
        }
    }

    /// Takes the time and the random numbers of the next call from its input, if the plugin has `queries`.
    pub(crate) fn begin_round(&mut self, json: &[u8]) -> Result<(), PluginError> {
        if self.plugin.manifest.queries.is_some() && !json.is_empty() {
            let invalid =
                |error| PluginError::Incompatible { message: format!("invalid input of a round: {error}") };
            self.next_round = serde_json::from_slice(json).map_err(invalid)?;
        }
        Ok(())
    }

    /// Returns the metric samples of the latest call, if it succeeded.
    pub fn take_samples(&mut self) -> Vec<Sample> {
        self.instance.as_mut().map(|instance| instance.store.data_mut().samples.take()).unwrap_or_default()
    }

    /// The seed of the latest [`Slot::call`], if it used random numbers.
    #[must_use]
    pub const fn last_seed(&self) -> Option<Seed> {
        self.last_seed
    }

    /// Gives the next [`Slot::call`] the random numbers of an earlier call. Only for results that are compared and then
    /// discarded.
    pub const fn repeat_seed(&mut self, seed: Option<Seed>) {
        self.next_seed = seed;
    }

    /// The time of the latest [`Slot::call`] in milliseconds since the Unix epoch, if it read the wall clock.
    #[must_use]
    pub const fn last_time(&self) -> Option<u64> {
        self.last_time
    }

    /// Sets the wall clock of the next [`Slot::call`], unless its input has a time. See [`Instance::set_time`].
    pub const fn set_next_time(&mut self, unix_millis: Option<u64>) {
        self.next_time = unix_millis;
    }

    pub(crate) fn has_clock(&self) -> bool {
        self.plugin.wasi.is_some()
    }

    /// The plugin.
    #[must_use]
    pub const fn plugin(&self) -> &Arc<Plugin<W>> {
        &self.plugin
    }

    /// Returns the instance, creating it if necessary. The flag is true if it is new and therefore has no state.
    ///
    /// # Errors
    /// See [`Plugin::instantiate`].
    pub fn instance(&mut self) -> Result<(&mut Instance<W>, bool), PluginError> {
        if self.instance.as_ref().is_some_and(Instance::is_gone) {
            self.instance = None;
        }
        let fresh = self.instance.is_none();
        let made = match self.instance.take() {
            Some(instance) => instance,
            None => self.plugin.instantiate()?,
        };
        Ok((self.instance.insert(made), fresh))
    }

    /// Calls the instance; see [`Instance::call`]. An error from `check` also counts as a plugin failure.
    ///
    /// # Errors
    /// Returns the error of the call or of `check`.
    pub fn call<R, T>(
        &mut self,
        f: impl FnOnce(&W, &mut Store) -> wasmtime::Result<R>,
        check: impl FnOnce(R) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        let round = std::mem::take(&mut self.next_round);
        let next_seed = round.seed().or(self.next_seed.take());
        let time = round.now().or(self.next_time.take());
        self.last_seed = None;
        self.last_time = None;
        let (instance, _) = self.instance()?;
        instance.store.data_mut().next_seed = next_seed;
        instance.set_time(time);
        let result = instance.call(f).and_then(check);

        let time_read = instance.time_read();
        self.last_seed = instance.store.data().wasi.as_ref().and_then(|wasi| wasi.random.seed());
        self.last_time = time_read;
        if self.last_seed.is_some() {
            self.plugin.has_used_random.store(true, Ordering::Release);
        }
        if result.is_err() {
            self.instance = None;
        }
        result
    }

    pub(crate) fn is_observed(&self) -> bool {
        self.plugin.is_observed()
    }

    /// Reports a call and its result to the observer, if it is listening.
    pub(crate) fn notify_observer<'a>(&'a self, asked: impl FnOnce() -> ObservedCall<'a>) {
        let plugin = &self.plugin;
        if let Some(observer) = plugin.observer.as_ref().filter(|o| o.listens(&plugin.name)) {
            let (name, config) = (&*plugin.name, &*plugin.options.config);
            observer.exchanged(&Exchange {
                plugin: name,
                digest: plugin.digest,
                config,
                seed: self.last_seed,
                now: self.last_time,
                call: asked(),
            });
        }
    }

    /// Discards the log lines of the next call, which no user has caused.
    ///
    /// # Errors
    /// See [`Plugin::instantiate`].
    pub fn mute_next_call(&mut self) -> Result<(), PluginError> {
        self.instance()?.0.store.data_mut().log.mute();
        Ok(())
    }

    /// Returns the bytes of linear memory that its instance holds, or 0 if it has none.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.instance.as_ref().map_or(0, Instance::memory_bytes)
    }

    /// Drops the instance and its memory. The next call creates a new one.
    pub fn clear(&mut self) {
        self.instance = None;
    }
}
