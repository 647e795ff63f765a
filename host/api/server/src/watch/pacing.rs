//! Limits how often the watches that accept deltas are written to.
//!
//! Every node watches all EndpointSlices. A write to a connection costs much more than a delta, so each of these
//! watches pauses after a write, and then sends all changes of that pause at once. The pause grows with the number of
//! watches, which bounds the writes per second. A change after a quiet period is sent immediately.

use std::sync::Arc;
use std::time::Duration;

/// What each watch adds to the pause.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(400);
/// The same as kube-proxy's default `minSyncPeriod`.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Counts the paced watches, each of which holds a clone.
#[derive(Clone, Default)]
pub(crate) struct Pacing(Arc<()>);

impl Pacing {
    /// How long a watch waits after a write.
    pub(super) fn pause(&self) -> Duration {
        let watches = u32::try_from(Arc::strong_count(&self.0) - 1).unwrap_or(u32::MAX);
        PAUSE_PER_WATCH.saturating_mul(watches).min(MAX_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_number_of_watches_up_to_a_limit() {
        let pacing = Pacing::default();
        let mut watches = vec![pacing.clone(); 5000];
        assert_eq!(pacing.pause(), Duration::from_secs(1));
        watches.truncate(10);
        assert_eq!(pacing.pause(), Duration::from_millis(4));
    }
}
