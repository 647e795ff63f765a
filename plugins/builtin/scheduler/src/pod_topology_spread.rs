//! PodTopologySpread: spreads pods over zones, nodes and other domains.
//!
//! Counts are incremental: a changed row updates only the counts of its domains.

mod args;
mod constraint;
mod counts;
mod group;
mod matchers;
mod score;
mod spread;

pub use spread::PodTopologySpread;
