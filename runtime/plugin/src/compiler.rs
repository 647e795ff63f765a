//! Compilation in a process of its own.
//!
//! A compiler needs tens of megabytes and seconds of CPU for code that somebody else wrote. In a child
//! process both are bounded, and the memory is back when it ends; the host only maps the result.
//!
//! The child is the same program. It reads WebAssembly from standard input, leaves the compiled code in the
//! cache, and tells by its exit status what became of it; standard error holds the reason. Only where the child says
//! that it could not begin, or there is none, does the host compile by itself: code that ends a child would end the host.

use crate::error::PluginError;
use crate::runtime::{Runtime, RuntimeOptions};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::{Condvar, Mutex};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

/// CPU time of one compilation.
const MAX_CPU_SECONDS: u64 = 120;
/// Address space of one compilation: its memory, and what allocators and threads set aside.
const MAX_ADDRESS_SPACE: u64 = 4 << 30;
/// Bytes of what a child says that are read.
const MAX_MESSAGE: u64 = 2_000;
const MALFORMED: u8 = 3;
const INCOMPATIBLE: u8 = 4;
/// It could not begin, for a reason that is not in the code.
const UNABLE: u8 = 5;

/// Starts children, no more at a time than there are cores.
pub(crate) struct Compiler {
    command: Vec<OsString>,
    free: Mutex<usize>,
    freed: Condvar,
}

impl Compiler {
    /// `command`: program and arguments; the cache folder is added as the last one.
    pub(crate) fn new(command: Vec<OsString>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { command, free: Mutex::new(cores), freed: Condvar::new() }
    }

    /// Compiles into the cache folder. `Ok(false)` where no child could do it: the caller has to.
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
                tracing::warn!(%error, "no process for the compilation of a plugin");
                return Ok(false);
            }
        };
        match status.code().and_then(|code| u8::try_from(code).ok()) {
            Some(0) => Ok(true),
            Some(MALFORMED) => Err(PluginError::Malformed { message }),
            Some(INCOMPATIBLE) => Err(PluginError::Incompatible { message }),
            Some(UNABLE) => {
                tracing::warn!(message, "the process for the compilation of a plugin could not begin");
                Ok(false)
            }
            Some(_) => {
                let message = format!("the compiler failed on it ({status}): {message}");
                Err(PluginError::Malformed { message })
            }
            None => {
                let message = format!(
                    "its compilation was ended ({status}); it may take {MAX_CPU_SECONDS} s of CPU time and {} MiB: {message}",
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

/// Hands the code over and waits for the end. Nothing is written to standard error before all of it was read.
fn feed(mut child: Child, wasm: &[u8]) -> io::Result<(std::process::ExitStatus, String)> {
    if let Some(mut input) = child.stdin.take() {
        // A child that ended early has said why.
        let _ = input.write_all(wasm);
    }
    let mut message = Vec::new();
    if let Some(mut errors) = child.stderr.take() {
        let _ = errors.by_ref().take(MAX_MESSAGE).read_to_end(&mut message);
        // A child that says more must not wait for a reader.
        let _ = io::copy(&mut errors, &mut io::sink());
    }
    let status = child.wait()?;
    Ok((status, String::from_utf8_lossy(&message).trim().to_owned()))
}

/// The child: compiles what standard input brings into the cache `directory`.
///
/// The exit status is 0, or says to [`Runtime::compile`] of the parent what is wrong.
#[must_use]
pub fn compile_from_stdin(directory: &Path) -> ExitCode {
    for (limit, most) in [(Resource::RLIMIT_CPU, MAX_CPU_SECONDS), (Resource::RLIMIT_AS, MAX_ADDRESS_SPACE)] {
        // A limit that is lower already stays.
        let held = getrlimit(limit).map_or(most, |(soft, hard)| soft.min(hard));
        let most = most.min(held);
        if let Err(error) = setrlimit(limit, most, most) {
            eprintln!("{limit:?} cannot be set: {error}");
            return UNABLE.into();
        }
    }
    // Should memory be short all the same, this process goes first. That is a wish: it needs /proc.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut wasm = Vec::new();
    if let Err(error) = io::stdin().lock().read_to_end(&mut wasm) {
        eprintln!("standard input cannot be read: {error}");
        return UNABLE.into();
    }
    let options = RuntimeOptions { cache: Some(directory.to_owned()), ..RuntimeOptions::default() };
    let compiled = match Runtime::new(&options) {
        Ok(runtime) => runtime.compile(&wasm),
        Err(error) => {
            eprintln!("{error}");
            return UNABLE.into();
        }
    };
    match compiled {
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
    fn what_ends_its_compiler_is_not_compiled_here() {
        for (script, words) in [
            ("cat > /dev/null; echo it panicked >&2; exit 101", "101): it panicked"),
            ("exit 1", "the compiler failed on it"),
            ("kill -9 $$", "was ended (signal: 9"),
            ("kill -6 $$", "MiB"),
            ("yes | head -c 3000000 >&2; exit 101", "the compiler failed on it"),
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
    fn where_no_compiler_could_begin_the_caller_has_to() {
        assert!(!compile("exit 5").unwrap());
        assert!(compile("cat > /dev/null").unwrap());
        assert!(!Compiler::new(Vec::new()).compile(b"", Path::new("/nowhere")).unwrap());
    }
}
