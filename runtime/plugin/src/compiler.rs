//! Compiles plugins in a child process.
//!
//! Compiling untrusted code takes tens of megabytes and seconds of CPU time. A child process limits both and frees the
//! memory when it exits; the host only maps the result.
//!
//! The child is the same binary. It reads WebAssembly from standard input, writes the compiled code to the cache, and
//! reports the outcome in its exit code, with the reason on standard error. The host compiles in-process only if no
//! child could start, because code that crashes the child would also crash the host.

use crate::compile::Digest;
use crate::error::PluginError;
use crate::manifest::Kind;
use crate::runtime::{Runtime, RuntimeOptions};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::{Condvar, Mutex};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

/// The CPU time limit of one compilation.
const MAX_CPU_SECONDS: u64 = 120;
/// The address space limit of one compilation. It includes what allocators and threads reserve.
const MAX_ADDRESS_SPACE: u64 = 4 << 30;
/// The maximum number of bytes read from the child's standard error.
const MAX_MESSAGE: u64 = 2_000;
const MALFORMED: u8 = 3;
const INCOMPATIBLE: u8 = 4;
/// The child could not start, for a reason unrelated to the plugin's code.
const SETUP_FAILED: u8 = 5;

/// Starts child processes, at most one per core at a time.
pub(crate) struct Compiler {
    command: Vec<OsString>,
    free: Mutex<usize>,
    freed: Condvar,
}

impl Compiler {
    /// `command` is the binary and its arguments. The cache directory is appended as the last argument.
    pub(crate) fn new(command: Vec<OsString>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { command, free: Mutex::new(cores), freed: Condvar::new() }
    }

    /// Compiles into the cache directory. Returns `Ok(false)` if no child could start; the caller must then compile.
    pub(crate) fn compile(&self, wasm: &[u8], cache: &Path) -> Result<bool, PluginError> {
        {
            let mut free = self.free.lock();
            while *free == 0 {
                self.freed.wait(&mut free);
            }
            *free -= 1;
        }
        let done = self.start(cache).and_then(|child| feed(child, wasm));
        *self.free.lock() += 1;
        self.freed.notify_one();
        let (status, message) = match done {
            Ok(done) => done,
            Err(error) => {
                tracing::warn!(%error, "cannot spawn the plugin compiler process");
                return Ok(false);
            }
        };
        match status.code().and_then(|code| u8::try_from(code).ok()) {
            Some(0) => Ok(true),
            Some(MALFORMED) => Err(PluginError::Malformed { message }),
            Some(INCOMPATIBLE) => Err(PluginError::Incompatible { message }),
            Some(SETUP_FAILED) => {
                tracing::warn!(message, "the plugin compiler process failed to initialize");
                Ok(false)
            }
            Some(_) => {
                let message = format!("the compiler failed ({status}): {message}");
                Err(PluginError::Malformed { message })
            }
            None => {
                let message = format!(
                    "the compiler was terminated ({status}); its limits are {MAX_CPU_SECONDS} s of CPU time and {} MiB: {message}",
                    MAX_ADDRESS_SPACE >> 20
                );
                Err(PluginError::Malformed { message })
            }
        }
    }

    fn start(&self, cache: &Path) -> io::Result<Child> {
        let (program, arguments) = self
            .command
            .split_first()
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the command is empty"))?;
        Command::new(program)
            .args(arguments)
            .arg(cache)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
    }
}

/// Sends the code to the child and waits for it to exit. The child reads all input before it writes to standard error.
fn feed(mut child: Child, wasm: &[u8]) -> io::Result<(std::process::ExitStatus, String)> {
    if let Some(mut input) = child.stdin.take() {
        // If the child exits early, it reports the reason on standard error.
        let _ = input.write_all(wasm);
    }
    let mut message = Vec::new();
    if let Some(mut errors) = child.stderr.take() {
        let _ = errors.by_ref().take(MAX_MESSAGE).read_to_end(&mut message);
        // Drain the rest so that the child does not block on a full pipe.
        let _ = io::copy(&mut errors, &mut io::sink());
    }
    let status = child.wait()?;
    Ok((status, String::from_utf8_lossy(&message).trim().to_owned()))
}

/// The child's entry point: compiles standard input into the cache `directory`.
///
/// A non-zero exit code tells the parent's [`Runtime::compile`] what failed.
#[must_use]
pub fn compile_from_stdin(directory: &Path) -> ExitCode {
    // The engine's settings depend on the address space limit, and must equal the parent's. It is lowered only afterwards.
    let options = RuntimeOptions { cache: Some(directory.to_owned()), ..RuntimeOptions::default() };
    let runtime = match Runtime::new(&options) {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("{error}");
            return SETUP_FAILED.into();
        }
    };
    for (limit, max) in [(Resource::RLIMIT_CPU, MAX_CPU_SECONDS), (Resource::RLIMIT_AS, MAX_ADDRESS_SPACE)] {
        // Keep an existing lower limit.
        let held = getrlimit(limit).map_or(max, |(soft, hard)| soft.min(hard));
        let max = max.min(held);
        if let Err(error) = setrlimit(limit, max, max) {
            eprintln!("cannot set {limit:?}: {error}");
            return SETUP_FAILED.into();
        }
    }
    // Ask the OOM killer to pick this process first. This is best effort, because it needs /proc.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut wasm = Vec::new();
    if let Err(error) = io::stdin().lock().read_to_end(&mut wasm) {
        eprintln!("cannot read standard input: {error}");
        return SETUP_FAILED.into();
    }
    match runtime.compile_in_process(runtime.engine(Kind::Controller), &Digest::of(&wasm), &wasm) {
        Ok(_) => ExitCode::SUCCESS,
        Err(PluginError::Malformed { message }) => {
            eprintln!("{message}");
            MALFORMED.into()
        }
        Err(PluginError::Incompatible { message }) => {
            eprintln!("{message}");
            INCOMPATIBLE.into()
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(script: &str) -> Result<bool, PluginError> {
        let command = ["/bin/sh", "-c", script].map(OsString::from).to_vec();
        Compiler::new(command).compile(b"\0asm", Path::new("/nowhere"))
    }

    #[test]
    fn code_that_crashes_the_child_is_not_compiled_in_process() {
        for (script, words) in [
            ("cat > /dev/null; echo it panicked >&2; exit 101", "101): it panicked"),
            ("exit 1", "the compiler failed"),
            ("kill -9 $$", "was terminated (signal: 9"),
            ("kill -6 $$", "MiB"),
            ("yes | head -c 3000000 >&2; exit 101", "the compiler failed"),
            ("echo bad >&2; exit 3", "bad"),
        ] {
            let error = compile(script).unwrap_err();
            let text = error.to_string();
            assert!(
                matches!(error, PluginError::Malformed { .. }) && text.contains(words),
                "{script}: {text}"
            );
            assert!(text.len() < 3_000, "{script}: {} bytes", text.len());
        }
        assert!(matches!(compile("exit 4"), Err(PluginError::Incompatible { .. })));
    }

    #[test]
    fn caller_compiles_if_no_child_can_start() {
        assert!(!compile("exit 5").unwrap());
        assert!(compile("cat > /dev/null").unwrap());
        assert!(!Compiler::new(Vec::new()).compile(b"", Path::new("/nowhere")).unwrap());
    }
}
