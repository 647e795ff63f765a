//! No lease expires earlier than guaranteed.

use super::{Asked, History};
use bytes::Bytes;
use orlop_store::LeaseId;
use std::time::Duration;

/// The lease of a key.
pub(super) fn of(history: &History, key: &Bytes) -> Option<LeaseId> {
    history.calls.iter().find_map(|call| match &call.asked {
        Asked::Write { change, lease, .. } if *lease != 0 && change.0 == key => Some(*lease),
        _ => None,
    })
}

pub(super) fn check(history: &History, slack: Duration) -> Result<(), String> {
    for (when, _, events) in history.watches.iter().flat_map(|watch| &watch.batches) {
        for (_, (key, _)) in events.iter().filter(|(_, (_, value))| value.is_none()) {
            if let Some(until) = of(history, key).and_then(|lease| history.promised.get(&lease))
                && when.1 + slack < *until
            {
                return Err(format!(
                    "{key:?} was gone at {:?}, and its lease was promised until {until:?}",
                    when.1
                ));
            }
        }
    }
    Ok(())
}
