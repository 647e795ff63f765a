//! Runs CPU-heavy work on large objects without blocking other requests, a few at a time.

use orlop_apimachinery::Status;
use tokio::runtime::RuntimeFlavor;
use tokio::sync::Semaphore;

/// Bodies up to this size are parsed inline, which takes about a millisecond.
const SMALL: usize = 32 << 10;

/// Limits how many large bodies are parsed concurrently, because each can need many times its size in memory.
static READERS: Semaphore = Semaphore::const_new(4);

/// Runs work that is proportional to a client's body, without blocking other requests.
///
/// # Errors
/// The error of `work`, or 500 if it panics.
pub async fn offload<T: Send + 'static>(
    size: usize,
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    if size <= SMALL {
        return work();
    }
    let failed = |why: String| Status::internal(format!("cannot process the request body: {why}"));
    let _permit = READERS.acquire().await.map_err(|e| failed(e.to_string()))?;
    tokio::task::spawn_blocking(work).await.map_err(|e| failed(e.to_string()))?
}

/// Like [`offload`], for work that borrows, such as applying a patch. The thread's other tasks move to another thread.
pub fn offload_in_place<T>(size: usize, work: impl FnOnce() -> T) -> T {
    let runtime = tokio::runtime::Handle::try_current();
    // A single-threaded runtime cannot move them.
    let movable = runtime.is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if size > SMALL && movable { tokio::task::block_in_place(work) } else { work() }
}

/// Like [`offload_in_place`], for work on a whole object. That can need many times the object's size in memory, so it
/// first waits for a permit.
pub async fn offload_limited<T>(size: usize, work: impl FnOnce() -> T) -> T {
    let _permit = if size > SMALL { READERS.acquire().await.ok() } else { None };
    offload_in_place(size, work)
}
