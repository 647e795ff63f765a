//! A minimal WASI for toolchains that require it. All imports exist, and each gives a true answer or an error.
//!
//! There are no files, network, environment or arguments. stdout and stderr go to the plugin's log. Random numbers
//! come from [`Random`], and time from [`Clocks`]. Exiting traps.
//!
//! A few functions are implemented by name. All others return an error if their result type has a suitable one, and
//! otherwise end the call. This covers every interface of every 0.2.x without a copy of its definition; see
//! `docs/internals/rationale/wasi.md`.

use crate::clocks::{ClockMode, Clocks, MONOTONIC_RESOLUTION, SleepTooLong};
use crate::instance::HostState;
use crate::random::Random;
use std::fmt;
use std::time::Duration;
use wasmtime::StoreContextMut;
use wasmtime::component::types::{ComponentItem, Type};
use wasmtime::component::{Component, Linker, Resource, ResourceAny, ResourceType, Val};

/// Imports from this module are served by the WASI preview 1 adapter.
pub(crate) const PREVIEW_1: &str = "wasi_snapshot_preview1";

/// The maximum number of random bytes per call.
const MAX_RANDOM: u64 = 64 << 10;
/// The write capacity that a stream reports.
const STREAM_CAPACITY: u64 = 64 << 10;
/// Longest line of output.
const MAX_LINE: usize = 4096;
const STDOUT: u32 = 1;
const STDERR: u32 = 2;

/// A placeholder for every WASI resource. Only output streams and timers are distinguished, by their number.
struct Handle;

/// The reason why a WASI call terminates the instance.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The plugin exits.
    Exit(String),
    /// The plugin called a function that is not available, or exceeded a limit of one.
    Denied(String),
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exit(message) | Self::Denied(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for Stop {}

/// The WASI state of an instance.
pub(crate) struct Wasi {
    pub(crate) random: Random,
    pub(crate) clocks: Clocks,
    lines: [Vec<u8>; 2],
}

impl Wasi {
    pub(crate) fn new(random: Random, mode: ClockMode) -> Self {
        Self { random, clocks: Clocks::new(mode), lines: [Vec::new(), Vec::new()] }
    }

    fn draw(&mut self) -> Result<[u8; 32], Stop> {
        self.random.draw().map_err(|_| Stop::Denied("the operating system provides no random numbers".into()))
    }

    fn draw_u64(&mut self) -> Result<Val, Stop> {
        Ok(Val::U64(self.draw()?.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))))
    }

    fn draw_bytes(&mut self, count: u64) -> Result<Val, Stop> {
        if count > MAX_RANDOM {
            return Err(Stop::Denied(format!("{count} random bytes at once, more than {MAX_RANDOM}")));
        }
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < count {
            bytes.extend(self.draw()?.map(Val::U8));
        }
        bytes.truncate(usize::try_from(count).unwrap_or_default());
        Ok(Val::List(bytes))
    }

    /// Creates a timer that is due at `start` plus the nanoseconds of the only argument.
    fn subscribe(&mut self, start: Duration, arguments: &[Val]) -> Result<Answer, Stop> {
        let [Val::U64(nanoseconds)] = arguments else { return Ok(Answer::Unknown) };
        let timer = self.clocks.add_timer(start.saturating_add(Duration::from_nanos(*nanoseconds)));
        timer.map(Answer::Handle).ok_or_else(|| Stop::Denied("too many timers at once".into()))
    }

    /// Buffers output and returns the complete lines.
    fn write(&mut self, stream: u32, bytes: impl Iterator<Item = u8>) -> Vec<String> {
        let [out, err] = &mut self.lines;
        let line = if stream == STDERR { err } else { out };
        let mut whole = Vec::new();
        for byte in bytes {
            if byte != b'\n' {
                line.push(byte);
            }
            if byte == b'\n' || line.len() >= MAX_LINE {
                whole.push(text(line));
            }
        }
        whole
    }

    /// Returns the unterminated output of each stream.
    fn rest(&mut self) -> [(u32, String); 2] {
        let [out, err] = &mut self.lines;
        [(STDOUT, text(out)), (STDERR, text(err))]
    }
}

fn text(line: &mut Vec<u8>) -> String {
    String::from_utf8_lossy(&std::mem::take(line)).into_owned()
}

fn datetime(time: Duration) -> Val {
    Val::Record(vec![
        ("seconds".to_owned(), Val::U64(time.as_secs())),
        ("nanoseconds".to_owned(), Val::U32(time.subsec_nanos())),
    ])
}

fn nanoseconds(time: Duration) -> Val {
    Val::U64(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
}

/// Waits for the first of the pollables, and returns the positions of those that are then ready.
fn poll(state: &mut HostState, pollables: &[u32]) -> Result<Vec<Val>, Stop> {
    let Some(wasi) = state.wasi.as_mut() else { return Ok(Vec::new()) };
    let remaining = wasi.clocks.remaining(pollables);
    let shortest = remaining.iter().copied().min().unwrap_or_default();

    if state.run.is_some() {
        state.suspend(shortest)?;
    } else {
        block(state, shortest)?;
    }

    let ready = (0_u32..).zip(remaining).filter(|(_, remaining)| *remaining == shortest);
    Ok(ready.map(|(position, _)| Val::U32(position)).collect())
}

/// Blocks the thread. A sleep that is too long fails the call at once.
fn block(state: &mut HostState, wanted: Duration) -> Result<(), Stop> {
    let Some(wasi) = state.wasi.as_mut() else { return Ok(()) };
    let blocked = wasi.clocks.sleep(wanted).map_err(|SleepTooLong { limit }| {
        Stop::Denied(format!(
            "a sleep of {wanted:.0?}, because a call can sleep for {limit:.0?} in total; return instead, and \
             requeue in a controller"
        ))
    })?;

    state.exclude_wait(blocked);
    Ok(())
}

fn said(state: &mut HostState, stream: u32, line: &str) {
    if line.trim().is_empty() {
        return;
    }
    // In `orlop:types/log`, level 1 is a warning and level 2 is informational.
    state.log(if stream == STDERR { 1 } else { 2 }, line);
    if stream == STDERR {
        state.crash.print_error(line);
    }
}

/// Logs any unterminated output.
pub(crate) fn flush(state: &mut HostState) {
    let Some(rest) = state.wasi.as_deref_mut().map(Wasi::rest) else { return };
    for (stream, line) in rest {
        said(state, stream, &line);
    }
}

/// Whether an import is one of those that [`define`] defines.
pub(crate) fn is_offered(import: &str) -> bool {
    import.starts_with("wasi:") && import.split_once('@').is_some_and(|(_, v)| v.starts_with("0.2."))
}

/// Defines every WASI import of the component. Returns whether there is any.
pub(crate) fn define(linker: &mut Linker<HostState>, component: &Component) -> wasmtime::Result<bool> {
    let engine = linker.engine().clone();
    let mut any = false;
    for (import, item) in component.component_type().imports(&engine) {
        let ComponentItem::ComponentInstance(interface) = item.ty else { continue };
        if !is_offered(import) {
            continue;
        }
        any = true;
        let mut instance = linker.instance(import)?;
        for (name, export) in interface.exports(&engine) {
            match export.ty {
                ComponentItem::Resource(_) => {
                    instance.resource(name, ResourceType::host::<Handle>(), |mut store, number| {
                        if let Some(wasi) = &mut store.data_mut().wasi {
                            wasi.clocks.remove_timer(number);
                        }
                        Ok(())
                    })?;
                }
                ComponentItem::ComponentFunc(function) => {
                    let path = import.split('@').next().unwrap_or_default().to_owned();
                    let (result, name) = (function.results().next(), name.to_owned());
                    instance.func_new(&name.clone(), move |store, _, arguments, results| {
                        let answer = call(store, (&path, &name), arguments, result.as_ref())?;
                        if let (Some(answer), Some(slot)) = (answer, results.first_mut()) {
                            *slot = answer;
                        }
                        Ok(())
                    })?;
                }
                _ => {}
            }
        }
    }
    Ok(any)
}

fn call(
    mut store: StoreContextMut<'_, HostState>,
    function: (&str, &str),
    arguments: &[Val],
    result: Option<&Type>,
) -> wasmtime::Result<Option<Val>> {
    store.data().check_deadline()?;
    let mut handles = Vec::new();
    for argument in arguments {
        take(&mut store, argument, &mut handles)?;
    }
    let answer = known(store.data_mut(), function, arguments, &handles).map_err(wasmtime::Error::new)?;
    match (answer, result) {
        (Answer::Nothing, _) => Ok(None),
        (Answer::Value(value), _) => Ok(Some(value)),
        (Answer::Handle(number), _) => handle(&mut store, number).map(Some),
        // A resource says nothing by itself, and its methods fail.
        (Answer::Unknown, Some(Type::Own(_))) => handle(&mut store, 0).map(Some),
        (Answer::Unknown, result) => {
            let (path, name) = function;
            let denied = || Stop::Denied(format!("a plugin may not call {path}#{name}"));
            result.and_then(error_of).map(Some).ok_or_else(|| wasmtime::Error::new(denied()))
        }
    }
}

fn handle(store: &mut StoreContextMut<'_, HostState>, number: u32) -> wasmtime::Result<Val> {
    ResourceAny::try_from_resource(Resource::<Handle>::new_own(number), store).map(Val::Resource)
}

/// Takes ownership of the resources in an argument, as the engine requires, and collects their numbers.
fn take(
    store: &mut StoreContextMut<'_, HostState>,
    argument: &Val,
    handles: &mut Vec<u32>,
) -> wasmtime::Result<()> {
    match argument {
        Val::Resource(any) => {
            handles.push(Resource::<Handle>::try_from_resource_any(*any, store)?.rep());
            Ok(())
        }
        Val::List(items) | Val::Tuple(items) => items.iter().try_for_each(|i| take(store, i, handles)),
        Val::Record(fields) => fields.iter().try_for_each(|(_, v)| take(store, v, handles)),
        Val::Option(Some(inner)) | Val::Variant(_, Some(inner)) => take(store, inner, handles),
        Val::Result(Ok(Some(inner)) | Err(Some(inner))) => take(store, inner, handles),
        _ => Ok(()),
    }
}

enum Answer {
    Nothing,
    Value(Val),
    Handle(u32),
    Unknown,
}

/// Implements the functions that do not fail.
fn known(
    state: &mut HostState,
    (interface, name): (&str, &str),
    arguments: &[Val],
    handles: &[u32],
) -> Result<Answer, Stop> {
    let Some(wasi) = state.wasi.as_mut() else { return Ok(Answer::Unknown) };
    let value = match (interface, name) {
        ("wasi:cli/stdout", "get-stdout") => return Ok(Answer::Handle(STDOUT)),
        ("wasi:cli/stderr", "get-stderr") => return Ok(Answer::Handle(STDERR)),
        ("wasi:cli/exit", _) => {
            let well = !matches!(arguments.first(), Some(Val::Result(Err(_)) | Val::U8(1..)));
            return Err(Stop::Exit(format!("exited {}", if well { "normally" } else { "with a failure" })));
        }
        ("wasi:cli/environment", "get-environment" | "get-arguments")
        | ("wasi:filesystem/preopens", "get-directories") => Val::List(Vec::new()),
        ("wasi:cli/environment", "initial-cwd")
        | ("wasi:cli/terminal-stdin", "get-terminal-stdin")
        | ("wasi:cli/terminal-stdout", "get-terminal-stdout")
        | ("wasi:cli/terminal-stderr", "get-terminal-stderr") => Val::Option(None),
        ("wasi:clocks/wall-clock", "now") => datetime(wasi.clocks.wall()),
        ("wasi:clocks/wall-clock", "resolution") => datetime(Duration::from_millis(1)),
        ("wasi:clocks/monotonic-clock", "now") => nanoseconds(wasi.clocks.monotonic()),
        ("wasi:clocks/monotonic-clock", "resolution") => nanoseconds(MONOTONIC_RESOLUTION),
        ("wasi:clocks/monotonic-clock", "subscribe-instant") => {
            return wasi.subscribe(Duration::ZERO, arguments);
        }
        ("wasi:clocks/monotonic-clock", "subscribe-duration") => {
            let now = wasi.clocks.monotonic();
            return wasi.subscribe(now, arguments);
        }
        ("wasi:random/random", "get-random-bytes")
        | ("wasi:random/insecure", "get-insecure-random-bytes") => match arguments.first() {
            Some(Val::U64(count)) => wasi.draw_bytes(*count)?,
            _ => return Ok(Answer::Unknown),
        },
        ("wasi:random/random", _) | ("wasi:random/insecure", _) => wasi.draw_u64()?,
        ("wasi:random/insecure-seed", _) => Val::Tuple(vec![wasi.draw_u64()?, wasi.draw_u64()?]),
        ("wasi:io/poll", "poll") => Val::List(poll(state, handles)?),
        ("wasi:io/poll", "[method]pollable.ready") => {
            Val::Bool(wasi.clocks.remaining(handles).iter().all(Duration::is_zero))
        }
        ("wasi:io/poll", "[method]pollable.block") => {
            poll(state, handles)?;
            return Ok(Answer::Nothing);
        }
        ("wasi:io/streams", "[method]output-stream.check-write") => {
            Val::Result(Ok(Some(Box::new(Val::U64(STREAM_CAPACITY)))))
        }
        (
            "wasi:io/streams",
            "[method]output-stream.write" | "[method]output-stream.blocking-write-and-flush",
        ) => {
            let stream = handles.first().copied().unwrap_or(STDOUT);
            let Some(Val::List(bytes)) = arguments.get(1) else { return Ok(Answer::Unknown) };
            let bytes = bytes.iter().filter_map(|b| if let Val::U8(byte) = b { Some(*byte) } else { None });
            for line in wasi.write(stream, bytes) {
                said(state, stream, &line);
            }
            Val::Result(Ok(None))
        }
        ("wasi:io/streams", "[method]output-stream.flush" | "[method]output-stream.blocking-flush") => {
            Val::Result(Ok(None))
        }
        _ => return Ok(Answer::Unknown),
    };
    Ok(Answer::Value(value))
}

/// The error cases that best express "not available", in order of preference.
const ERRORS: [&str; 7] =
    ["access-denied", "access", "not-permitted", "not-supported", "unsupported", "closed", "no-entry"];

/// Returns the error case of a result type, if it has one that means "not available".
fn error_of(result: &Type) -> Option<Val> {
    let Type::Result(result) = result else { return None };
    let error = match result.err() {
        None => None,
        Some(Type::Enum(cases)) => {
            let name = ERRORS.iter().find(|e| cases.names().any(|case| case == **e))?;
            Some(Box::new(Val::Enum((*name).to_owned())))
        }
        Some(Type::Variant(cases)) => {
            let plain = |e: &&&str| cases.cases().any(|c| c.name == **e && c.ty.is_none());
            let name = ERRORS.iter().find(|e| plain(e))?;
            Some(Box::new(Val::Variant((*name).to_owned(), None)))
        }
        Some(_) => return None,
    };
    Some(Val::Result(Err(error)))
}
