//! Decodes the objects that the engine receives. An unreadable one must not stop the scheduling of others.

use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::Decode;

/// Returns `None` for an object that cannot be read, after logging which it is and why.
pub(crate) fn decode_or_warn<K: Decode>(object: &Object) -> Option<K> {
    K::decode(object)
        .inspect_err(
            |error| tracing::warn!(error = %ErrorChain(error), "the scheduler cannot read an object"),
        )
        .ok()
}
