//! The dependencies of the API server's own controllers.

use crate::write::Writer;
use orlop_cacher::cache::WatchCache;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The cache to read from, the writer to write through, and the token that stops the controller.
#[derive(Clone)]
pub struct ControllerContext {
    pub cache: Arc<WatchCache>,
    pub writer: Arc<Writer>,
    pub cancel: CancellationToken,
}
