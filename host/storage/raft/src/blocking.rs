//! Runs blocking work outside the async threads.

use std::io;
use tokio_util::task::TaskTracker;

/// Where blocking work runs.
#[derive(Clone)]
pub(crate) enum Blocking {
    /// On the runtime's blocking thread pool.
    Threads(TaskTracker),
    /// Inline: the simulation has no threads, and nothing in it blocks.
    #[cfg(test)]
    Simulated,
}

impl Blocking {
    /// Runs `work`. Fails if it panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Threads(tracker) => tracker.spawn_blocking(work).await.map_err(io::Error::other),
            #[cfg(test)]
            Self::Simulated => Ok(work()),
        }
    }

    /// Runs `work` with `state`, and returns the state with the result.
    pub(crate) async fn with<S: Send + 'static, T: Send + 'static>(
        &self,
        mut state: S,
        work: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> io::Result<(S, T)> {
        self.run(move || {
            let result = work(&mut state);
            (state, result)
        })
        .await
    }
}
