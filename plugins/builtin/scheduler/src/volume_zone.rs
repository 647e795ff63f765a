//! VolumeZone: rejects nodes outside the zones of a pod's volumes.

mod zone;

pub use zone::VolumeZone;
