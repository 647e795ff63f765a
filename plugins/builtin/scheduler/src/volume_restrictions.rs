//! VolumeRestrictions: prevents two pods from using an exclusive volume.

mod disk;
mod restrictions;
mod uses;

pub use restrictions::VolumeRestrictions;
