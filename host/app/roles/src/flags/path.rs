//! Rejects values that look like something other than a local path, but that the kernel would take for a relative one.

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, ValueHint};
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum PathError {
    #[error(
        "this is not a local path; mount a remote file system first, and begin a local name that has a colon with ./"
    )]
    Remote,
    #[error("`~` is not expanded here; use an absolute path")]
    Tilde,
}

fn ensure_local(text: &str) -> Result<(), PathError> {
    // As in scp, a colon before the first slash ends a host name or a URL's scheme.
    let first = text.split('/').next().unwrap_or_default();
    if first.contains(':') || first.starts_with(r"\\") {
        return Err(PathError::Remote);
    }
    if first.starts_with('~') {
        return Err(PathError::Tilde);
    }
    Ok(())
}

/// Parses a path that may be empty.
pub(super) fn local_text(text: &str) -> Result<String, PathError> {
    ensure_local(text).map(|()| text.to_owned())
}

/// Parses a backup location: a directory, or a URL, which is checked when it is opened.
pub fn location(text: &str) -> Result<String, PathError> {
    if text.contains("://") { Ok(text.to_owned()) } else { local_text(text) }
}

/// Makes a flag of the type `PathBuf` accept only local paths. Other flags are returned unchanged.
pub fn require_local(arg: Arg) -> Arg {
    if arg.get_value_hint() != ValueHint::AnyPath {
        return arg;
    }
    let check = |path: PathBuf| ensure_local(&path.to_string_lossy()).map(|()| path);
    arg.value_parser(PathBufValueParser::new().try_map(check))
}
