//! Limits on what the node builds from a pod's spec.
//!
//! A small spec can describe a huge result: variables refer to each other, and one ConfigMap can be used many times.
//! Such results are charged to a [`Budget`] before they are allocated.

use orlop_types::core::v1::PodSpec;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Linux's `MAX_ARG_STRLEN`: the limit of one argument or `NAME=value`, with its terminating NUL.
pub(crate) const MAX_STRING_BYTES: usize = 128 << 10;
/// Linux's `ARG_MAX` with the default stack size: the limit of a container's arguments and environment.
const MAX_CONTAINER_BYTES: usize = 2 << 20;
/// The same for all containers of a pod, in equal shares.
const MAX_POD_BYTES: usize = 32 << 20;
/// Limit of the files in a pod's ConfigMap, Secret, downward API and projected volumes.
const MAX_VOLUME_BYTES: usize = 64 << 20;

/// A [`Budget`] is used up. The pod's author must make the spec smaller.
#[derive(Debug, thiserror::Error)]
#[error("{what} exceed the limit of {limit} bytes")]
pub(crate) struct BudgetExceeded {
    what: &'static str,
    limit: usize,
}

/// Bytes that may still be allocated for one purpose.
pub(crate) struct Budget {
    what: &'static str,
    limit: usize,
    used: AtomicUsize,
}

impl Budget {
    /// For the environment, command, arguments and `subPathExpr`s of one container of `pod`.
    pub(crate) fn of_container(pod: &PodSpec) -> Self {
        let containers = pod.containers.len()
            + pod.init_containers.as_ref().map_or(0, Vec::len)
            + pod.ephemeral_containers.as_ref().map_or(0, Vec::len);
        let limit = MAX_CONTAINER_BYTES.min(MAX_POD_BYTES / containers.max(1));
        Self { what: "the container's environment variables and arguments", limit, used: AtomicUsize::new(0) }
    }

    /// For the files that the node writes into the volumes of one pod.
    pub(crate) const fn of_volumes() -> Self {
        Self {
            what: "the files of the pod's ConfigMap, Secret, downward API and projected volumes",
            limit: MAX_VOLUME_BYTES,
            used: AtomicUsize::new(0),
        }
    }

    /// # Errors
    /// Fails if the limit is exceeded.
    pub(crate) fn charge(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        if self.used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes) > self.limit {
            return Err(BudgetExceeded { what: self.what, limit: self.limit });
        }
        Ok(())
    }
}
