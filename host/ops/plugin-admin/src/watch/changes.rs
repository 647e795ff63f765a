//! Decides when a project must be built again.

use super::output::Output;
use anyhow::Result;
use orlop_plugin_tools::sources::Snapshot;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the sources must stay the same before a build, because editors and git write in several steps.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Limits that wait, so that a file that changes constantly cannot prevent builds.
const MAX_DEBOUNCES: usize = 20;

/// The pause between two scans of a small project.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// A longer pause is this multiple of the time that the scan took.
const PAUSE_FACTOR: u32 = 20;

pub(super) struct Changes {
    project: PathBuf,
    excluded: Vec<PathBuf>,
    /// The files of the last module, if the project is a single file.
    imports: Option<BTreeSet<PathBuf>>,
    /// Whether the last build has failed. Any neighbor of a single file may then be the cause.
    has_failed: bool,
    /// The sources of the last build.
    built: Arc<Snapshot>,
    /// Whether a file was saved during the last build, although all contents were the same afterwards.
    was_rewritten: bool,
    is_failing: bool,
}

impl Changes {
    pub(super) fn new(project: &Path, excluded: Vec<PathBuf>) -> Self {
        Self {
            project: project.to_owned(),
            excluded,
            imports: super::is_single_file(project).then(BTreeSet::new),
            has_failed: false,
            built: Arc::default(),
            was_rewritten: false,
            is_failing: false,
        }
    }

    /// Polls until a file is saved, or for about `timeout`.
    pub(super) async fn wait(&mut self, timeout: Duration, output: &Output) -> Option<PathBuf> {
        let start = Instant::now();
        while start.elapsed() < timeout {
            let scan = Instant::now();
            if let Some(file) = self.poll(output).await {
                return Some(file);
            }
            tokio::time::sleep((scan.elapsed() * PAUSE_FACTOR).max(MIN_PAUSE).min(timeout)).await;
        }
        None
    }

    /// Returns a file that was saved since the last call. A lasting error is reported once.
    pub(super) async fn poll(&mut self, output: &Output) -> Option<PathBuf> {
        let before = self.built.clone();
        let result = self.catch_up().await;

        if let Err(error) = &result
            && !self.is_failing
        {
            output.error(error).await;
        }
        self.is_failing = result.is_err();

        match &self.imports {
            Some(imports) if !self.has_failed => self.built.only(imports).saved_since(&before.only(imports)),
            _ => self.built.saved_since(&before),
        }
    }

    /// Records the source files of a new module, or `None` if the build has failed.
    pub(super) fn set_result(&mut self, files: Option<&[PathBuf]>) {
        self.has_failed = files.is_none();
        if let (Some(imports), Some(files)) = (&mut self.imports, files) {
            *imports = files.iter().cloned().chain(self.project.file_name().map(PathBuf::from)).collect();
        }
    }

    /// Disregards the files that a build has written again with the same contents. An edit during the build remains
    /// for the next [`Changes::poll`], and so does an error.
    ///
    /// An edit that was undone looks the same, and the compiler may have read it. So such files are disregarded only
    /// from the second build in a row.
    pub(super) async fn skip_regenerated(&mut self) {
        let Ok(now) = self.scan().await else { return };
        let is_rewritten = now.saved_since(&self.built).is_some() && now.edited_since(&self.built).is_none();

        if is_rewritten && self.was_rewritten {
            self.built = Arc::new(now);
        }
        self.was_rewritten = is_rewritten;
    }

    async fn catch_up(&mut self) -> Result<()> {
        for _ in 0..MAX_DEBOUNCES {
            let now = self.scan().await?;
            if now.saved_since(&self.built).is_none() {
                break;
            }
            self.built = Arc::new(now);
            tokio::time::sleep(DEBOUNCE).await;
        }
        Ok(())
    }

    async fn scan(&self) -> Result<Snapshot> {
        let built = self.built.clone();
        let project = self.project.clone();
        let excluded = self.excluded.clone();
        let imports = self.imports.clone();
        let scan = move || match imports {
            Some(imports) => Ok(built.rescan_around(&project, &imports)),
            None => built.rescan(&project, &excluded),
        };
        Ok(tokio::task::spawn_blocking(scan).await??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_that_is_rewritten_during_builds_causes_one_more_build() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a.c");
        let save = || orlop_durable::write_unsynced(&file, b"same", orlop_durable::PUBLIC).unwrap();
        let output = Output::new(directory.path(), |_| Box::pin(async {}));
        let mut changes = Changes::new(directory.path(), Vec::new());
        save();
        changes.poll(&output).await;

        for builds_again in [true, false, false] {
            save();
            changes.skip_regenerated().await;
            assert_eq!(changes.poll(&output).await.is_some(), builds_again);
        }
    }
}
