//! Runs CPU-heavy work on large objects without blocking other requests, a few at a time.

use orlop_apimachinery::Status;
use tokio::runtime::RuntimeFlavor;
use tokio::sync::Semaphore;

/// Bodies up to this size are read at once, within a millisecond or so.
const SMALL: usize = 32 << 10;

/// Large bodies that are read at the same time; each may take many times its size in memory.
static READERS: Semaphore = Semaphore::const_new(4);

/// Does work that takes as long as a client's body is large, without holding up the requests of others.
///
/// # Errors
/// What `work` says, or 500 where it fails altogether.
pub async fn offload<T: Send + 'static>(
    size: usize,
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    if size <= SMALL {
        return work();
    }
    let failed = |why: String| Status::internal(format!("the body could not be read: {why}"));
    let _permit = READERS.acquire().await.map_err(|e| failed(e.to_string()))?;
    tokio::task::spawn_blocking(work).await.map_err(|e| failed(e.to_string()))?
}

/// The same for work that borrows, such as applying a client's patch: others of this thread go on elsewhere.
pub fn offload_in_place<T>(size: usize, work: impl FnOnce() -> T) -> T {
    let runtime = tokio::runtime::Handle::try_current();
    // A runtime of one thread has no elsewhere.
    let movable = runtime.is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if size > SMALL && movable { tokio::task::block_in_place(work) } else { work() }
}

/// [`offload_in_place`] for work on a whole object, which may take many times the object's size in memory: it waits for its turn.
pub async fn offload_limited<T>(size: usize, work: impl FnOnce() -> T) -> T {
    let _permit = if size > SMALL { READERS.acquire().await.ok() } else { None };
    offload_in_place(size, work)
}
