//! InterPodAffinity: places pods near other pods or away from them.
//!
//! Terms are matched once per entry of the dictionary of placed pods, never per pod. A changed row updates only the
//! sums of its domains.

mod affinity;
mod args;
mod channel;
mod group;
mod last_scores;
mod node_keys;
mod terms;

pub use affinity::InterPodAffinity;
