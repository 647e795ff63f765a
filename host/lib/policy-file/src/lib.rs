//! Loads and reloads a policy file, and remembers its last valid version.
//!
//! Changes are detected by contents, because some tools preserve timestamps.
#![forbid(unsafe_code)]

pub mod directory;
#[cfg(test)]
mod tests;
pub mod truncation;
pub mod writers;

use orlop_apimachinery::ErrorChain;
use parking_lot::Mutex;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often to call [`PolicyFile::has_changed`].
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a change must last, so that a file is not loaded while it is being written or replaced.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// The file exists, but cannot be read. The operator must fix it.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}", path.display())]
pub struct ReadError {
    path: PathBuf,
    source: io::Error,
}

/// A shared handle to a policy file. The default has no file, so the built-in policy applies.
#[derive(Clone, Default)]
pub struct PolicyFile {
    path: Option<PathBuf>,
    copy: Option<PathBuf>,
    state: Arc<Mutex<State>>,
}

#[derive(Clone, Default, PartialEq)]
enum Contents {
    #[default]
    Absent,
    Present(String),
    /// The file is missing, and this is its last valid version.
    Remembered(String),
    Unreadable,
}

#[derive(Default)]
struct State {
    /// What was last loaded or rejected.
    loaded: Contents,
    rejection: Option<String>,
    /// Whether this process has run without the file.
    was_absent: bool,
    /// Different contents, and when they were first seen.
    pending: Option<(Contents, Instant)>,
    /// A valid version that could not be copied yet, and why.
    unsaved: Option<(String, io::Error)>,
}

impl std::fmt::Debug for PolicyFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PolicyFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl PolicyFile {
    /// A file whose removal restores the built-in policy.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path: Some(path), ..Self::default() }
    }

    /// A file whose last valid version is saved in `copy`. That applies while the file is missing, also after a restart.
    #[must_use]
    pub fn with_copy(path: PathBuf, copy: PathBuf) -> Self {
        Self { copy: Some(copy), ..Self::new(path) }
    }

    /// Returns a new handle to the same file. Loading it saves nothing.
    #[must_use]
    pub fn without_copy(&self) -> Self {
        Self { path: self.path.clone(), ..Self::default() }
    }

    /// Where the last valid version is saved.
    #[must_use]
    pub fn copy(&self) -> Option<PathBuf> {
        self.copy.clone()
    }

    /// Whether the file was missing when it was last loaded, so that its last valid version was used.
    #[must_use]
    pub fn is_remembered(&self) -> bool {
        matches!(self.state.lock().loaded, Contents::Remembered(_))
    }

    /// Passes the text to `apply`, or `None` if the built-in policy applies.
    ///
    /// # Errors
    /// If the file cannot be read, or `apply` rejects it. The caller then keeps its previous policy.
    pub fn load<T, E>(&self, apply: impl FnOnce(Option<&str>) -> Result<T, E>) -> Result<T, E>
    where
        E: std::error::Error + From<ReadError> + 'static,
    {
        self.apply(self.read(), apply)
    }

    /// Like [`Self::load`], but with the text that was last loaded or rejected. The verdict on a file can change with the
    /// objects that are merged into it.
    ///
    /// # Errors
    /// As for [`Self::load`].
    pub fn reapply<T, E>(&self, apply: impl FnOnce(Option<&str>) -> Result<T, E>) -> Result<T, E>
    where
        E: std::error::Error + From<ReadError> + 'static,
    {
        let loaded = self.state.lock().loaded.clone();
        self.apply(if loaded == Contents::Unreadable { self.read() } else { Ok(loaded) }, apply)
    }

    fn apply<T, E>(
        &self,
        contents: Result<Contents, ReadError>,
        apply: impl FnOnce(Option<&str>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        E: std::error::Error + From<ReadError> + 'static,
    {
        let mut loaded = Contents::Unreadable;
        let result = contents.map_err(E::from).and_then(|contents| {
            loaded = contents;
            match &loaded {
                Contents::Present(text) | Contents::Remembered(text) => apply(Some(text)),
                Contents::Absent | Contents::Unreadable => apply(None),
            }
        });

        let mut state = self.state.lock();
        state.was_absent |= loaded == Contents::Absent;
        state.loaded = loaded;
        state.rejection = result.as_ref().err().map(|error| ErrorChain(error).to_string());
        self.save(&mut state);
        result
    }

    /// Whether to call [`Self::load`] again: the file has changed, and is the same as at an earlier call.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.has_changed_at(Instant::now())
    }

    fn has_changed_at(&self, now: Instant) -> bool {
        let contents = self.read().unwrap_or(Contents::Unreadable);
        let mut state = self.state.lock();

        match &state.pending {
            _ if contents == state.loaded => {
                state.pending = None;
                // The copy may have been deleted, or its disk may have space again.
                self.save(&mut state);
            }
            Some((pending, since)) if *pending == contents => return now >= *since + SETTLE_TIME,
            _ => state.pending = Some((contents, now)),
        }
        false
    }

    /// Describes what the operator must fix, if anything.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let file = self.path.as_ref()?;
        let path = file.display();
        let misnamed = Some(file.with_extension("yml")).filter(|other| other.exists());

        let state = self.state.lock();
        if let Some(rejection) = &state.rejection {
            return Some(format!("{path} is rejected: {rejection}"));
        }

        if let Some(misnamed) = misnamed.filter(|_| !matches!(state.loaded, Contents::Present(_))) {
            return Some(format!("{} is ignored; rename it to {path}", misnamed.display()));
        }

        let copy = self.copy.as_ref()?.display();
        if matches!(state.loaded, Contents::Remembered(_)) {
            return Some(format!(
                "{path} is missing, but its last valid version still has an effect; to use the built-in policy, also delete {copy}"
            ));
        }
        state.unsaved.as_ref().map(|(_, error)| format!("cannot copy {path} to {copy}: {error}"))
    }

    fn read(&self) -> Result<Contents, ReadError> {
        let Some(text) = read_text(self.path.as_deref())? else {
            return Ok(self.last_valid()?.map_or(Contents::Absent, Contents::Remembered));
        };

        let is_known = matches!(&self.state.lock().loaded, Contents::Present(loaded) if *loaded == text);
        if !is_known && let Some(path) = &self.path {
            self.ensure_complete(path, &text).map_err(|source| ReadError { path: path.clone(), source })?;
        }
        Ok(Contents::Present(text))
    }

    /// Returns the last version that was loaded without an error, also before a restart.
    ///
    /// # Errors
    /// If its copy cannot be read.
    pub fn last_valid(&self) -> Result<Option<String>, ReadError> {
        if let Some((text, _)) = &self.state.lock().unsaved {
            return Ok(Some(text.clone()));
        }
        read_text(self.copy.as_deref())
    }

    /// Returns the last valid version if the file has other contents or is unreadable.
    #[must_use]
    pub fn replaced_version(&self) -> Option<String> {
        let last_valid = self.last_valid().ok()??;
        match self.read() {
            Ok(Contents::Present(text) | Contents::Remembered(text)) if text == last_valid => None,
            _ => Some(last_valid),
        }
    }

    /// The first part of a policy can be valid, and lack its restrictions.
    fn ensure_complete(&self, path: &Path, text: &str) -> io::Result<()> {
        // A damaged copy must not block the file that replaces it.
        let last_valid = self.last_valid().ok().flatten();
        let previous = last_valid.as_deref().or(self.state.lock().was_absent.then_some(""));
        truncation::check(text.as_bytes(), previous.map(str::as_bytes)).map_err(io::Error::other)?;

        if path.canonicalize().is_ok_and(|path| writers::open_files().contains(&path)) {
            return Err(io::Error::other("a process still has it open for writing"));
        }
        Ok(())
    }

    fn save(&self, state: &mut State) {
        let Some(copy) = &self.copy else { return };
        let text = match (&state.loaded, &state.unsaved) {
            (Contents::Present(text), _) if state.rejection.is_none() => text,
            (_, Some((text, _))) => text,
            _ => return,
        };
        state.unsaved = write_changed(copy, text).err().map(|error| (text.clone(), error));
    }
}

fn read_text(path: Option<&Path>) -> Result<Option<String>, ReadError> {
    let Some(path) = path else { return Ok(None) };
    let text = match fs::metadata(path) {
        // A dangling link shows that there should be a file.
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => return Ok(None),
        Ok(metadata) if !metadata.is_file() => Err(io::Error::other("it is not a regular file")),
        _ => fs::read_to_string(path),
    };
    text.map(Some).map_err(|source| ReadError { path: path.to_owned(), source })
}

fn write_changed(path: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|saved| saved == text) {
        return Ok(());
    }
    orlop_durable::create_dir_all(path.parent().unwrap_or(path), 0o700)?;
    orlop_durable::write(path, text, orlop_durable::PRIVATE)
}
