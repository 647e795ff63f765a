//! Fuzzes the messages between members of the replicated store.

use anyhow::{Error, Result};

/// A record of each kind.
///
/// # Errors
/// Never.
pub fn seeds() -> Result<Vec<Vec<u8>>> {
    Ok(orlop_raft::samples())
}

/// Checks that a decoded record survives an encode and decode round trip.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    orlop_raft::probe(input).map_err(Error::msg)
}
