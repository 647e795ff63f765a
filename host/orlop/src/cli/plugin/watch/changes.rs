//! Decides when a project must be built again.

use super::output::Output;
use anyhow::Result;
use orlop_plugin_tools::sources::Snapshot;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How long the sources must stay the same before a build, because editors and git write in several steps.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Limits that wait, so that a file that changes constantly cannot prevent builds.
const MAX_DEBOUNCES: usize = 20;

pub(super) struct Changes {
    project: PathBuf,
    excluded: Vec<PathBuf>,
    /// The sources of the last build.
    built: Arc<Snapshot>,
    is_failing: bool,
}

impl Changes {
    pub(super) fn new(project: &Path, excluded: Vec<PathBuf>) -> Self {
        Self { project: project.to_owned(), excluded, built: Arc::default(), is_failing: false }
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

        self.built.saved_since(&before)
    }

    /// Disregards the files that a build has written again with the same contents. An edit during the build remains
    /// for the next [`Changes::poll`], and so does an error.
    pub(super) async fn skip_regenerated(&mut self) {
        if let Ok(now) = self.scan().await
            && now.edited_since(&self.built).is_none()
        {
            self.built = Arc::new(now);
        }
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
        Ok(tokio::task::spawn_blocking(move || built.rescan(&project, &excluded)).await??)
    }
}
