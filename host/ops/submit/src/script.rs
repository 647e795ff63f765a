//! Reads a batch script, and finds its interpreter.

use crate::Error;
use std::path::PathBuf;

/// The size of the largest script. The annotations of a pod can have twice as much.
pub const MAX_SCRIPT_BYTES: usize = 128 << 10;

/// A script with Unix line endings.
#[derive(Clone, Debug)]
pub struct Script {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) path: Option<PathBuf>,
}

impl Script {
    /// `name` is the default name of the job.
    ///
    /// # Errors
    /// The script is empty, too large, not text, or has mixed line endings.
    pub fn new(name: &str, bytes: &[u8]) -> Result<Self, Error> {
        if bytes.len() > MAX_SCRIPT_BYTES {
            return Err(Error::LargeScript);
        }
        let is_binary = |line: &[u8]| line.contains(&0) || str::from_utf8(line).is_err();
        if let Some(index) = bytes.split(|byte| *byte == b'\n').position(is_binary) {
            return Err(Error::NotText { line: index + 1 });
        }

        let text = unix_lines(String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}'))?;
        if text.trim().is_empty() {
            return Err(Error::EmptyScript);
        }
        Ok(Self { name: name.to_owned(), text, path: None })
    }

    /// Sets the absolute path of the script's file, which `scontrol show job` prints.
    #[must_use]
    pub fn with_path(self, path: PathBuf) -> Self {
        Self { path: Some(path), ..self }
    }

    /// Returns the words of the `#!` line. The launcher searches the PATH, so a plain `env` is dropped.
    pub(crate) fn interpreter(&self) -> Vec<&str> {
        let line = self.text.trim_start().lines().next().and_then(|line| line.strip_prefix("#!"));
        let words: Vec<_> = line.unwrap_or_default().split_whitespace().collect();
        match words[..] {
            [env, program] if env.ends_with("/env") => vec![program],
            [env, "-S", ref rest @ ..] if env.ends_with("/env") => [&[env], rest].concat(),
            _ => words,
        }
    }
}

/// Converts CRLF and CR. Within a command, CR can be data.
fn unix_lines(text: &str) -> Result<String, Error> {
    let first = text.split('\n').next().unwrap_or_default();
    let has_only_cr =
        first.trim_end_matches('\r').contains('\r') && (first.starts_with('#') || first.ends_with('\r'));
    let lines = text.split('\n').map(|line| line.trim_end_matches('\r'));
    let text = lines.collect::<Vec<_>>().join("\n");
    if has_only_cr {
        return Ok(text.replace('\r', "\n"));
    }

    // The comment would hide the commands that follow it.
    match text.lines().position(|line| line.starts_with('#') && line.contains('\r')) {
        Some(index) => Err(Error::CarriageReturn { line: index + 1 }),
        None => Ok(text),
    }
}
