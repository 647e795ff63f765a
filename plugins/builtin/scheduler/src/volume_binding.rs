//! VolumeBinding: rejects nodes on which a pod's volumes cannot be accessed, bound or provisioned.

mod binding;
mod candidates;
mod class;
mod reservation;
mod storage;

pub use binding::VolumeBinding;
