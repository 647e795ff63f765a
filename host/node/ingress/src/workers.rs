//! The threads that proxy requests. Each has its own event loop and its own connections to backends, so a request never
//! moves between threads, and traffic does not queue in front of the node's other work.

use std::cell::Cell;
use std::io;
use std::num::NonZero;
use std::sync::Arc;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The maximum number of threads on a host with many CPUs.
const MAX_THREADS: usize = 16;

thread_local! {
    static NUMBER: Cell<usize> = const { Cell::new(0) };
}

/// Identifies the current worker. All other threads have 0.
pub(crate) fn current() -> usize {
    NUMBER.get()
}

/// One thread, which exits when this is dropped. Each of its connections holds a reference.
pub(crate) struct Worker {
    pub(crate) runtime: Handle,
    _stop: DropGuard,
}

impl Worker {
    fn start(number: usize) -> io::Result<Self> {
        let (stop, (started, handle)) = (CancellationToken::new(), std::sync::mpsc::channel());
        let stopped = stop.clone().cancelled_owned();
        // The runtime is created on its thread, because an async task may not drop one.
        std::thread::Builder::new().name(format!("ingress-{number}")).spawn(move || {
            NUMBER.set(number);
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    _ = started.send(Ok(runtime.handle().clone()));
                    runtime.block_on(stopped);
                }
                Err(error) => _ = started.send(Err(error)),
            }
        })?;
        Ok(Self { runtime: handle.recv().map_err(io::Error::other)??, _stop: stop.drop_guard() })
    }
}

/// Up to one worker for each CPU. A further one is started only when all others have connections.
pub(crate) struct Workers {
    started: Vec<Arc<Worker>>,
    limit: usize,
}

impl Default for Workers {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self { started: Vec::new(), limit: cpus.min(MAX_THREADS) }
    }
}

impl Workers {
    /// Returns the worker with the fewest connections.
    ///
    /// # Errors
    /// If there is none, and none can be started.
    pub(crate) fn choose(&mut self) -> io::Result<Arc<Worker>> {
        let least_busy = self.started.iter().min_by_key(|worker| Arc::strong_count(worker));
        match least_busy {
            Some(worker) if Arc::strong_count(worker) == 1 || self.started.len() >= self.limit => {
                Ok(worker.clone())
            }
            busy => match Worker::start(self.started.len() + 1).map(Arc::new) {
                Ok(worker) => {
                    self.started.push(worker.clone());
                    Ok(worker)
                }
                Err(error) => busy.cloned().ok_or(error),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn number(worker: &Worker) -> usize {
        worker.runtime.spawn(async { current() }).await.unwrap()
    }

    #[tokio::test]
    async fn threads_start_on_demand_and_share_the_connections() {
        let mut workers = Workers { started: Vec::new(), limit: 2 };
        for _ in 0..3 {
            assert_eq!(number(&workers.choose().unwrap()).await, 1);
        }
        let mut connections: Vec<_> = (0..5).map(|_| workers.choose().unwrap()).collect();
        for (connection, expected) in connections.iter().zip([1, 2, 1, 2, 1]) {
            assert_eq!(number(connection).await, expected);
        }
        connections.retain(|worker| Arc::ptr_eq(worker, &workers.started[1]));
        assert_eq!(number(&workers.choose().unwrap()).await, 1);
    }

    #[tokio::test]
    async fn a_thread_runs_until_its_last_connection_ends() {
        let worker = Workers::default().choose().unwrap();
        assert_eq!(number(&worker).await, 1);
        let backend = worker.runtime.spawn(std::future::pending::<()>());
        drop(worker);
        assert!(backend.await.unwrap_err().is_cancelled());
    }
}
