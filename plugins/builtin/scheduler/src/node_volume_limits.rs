//! NodeVolumeLimits: rejects nodes that would exceed a driver's limit of attached volumes.

mod attached;
mod csi_node;
mod limits;
mod volume;

pub use limits::NodeVolumeLimits;
