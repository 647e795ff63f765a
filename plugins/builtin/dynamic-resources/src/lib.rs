//! DynamicResources: allocates devices for a pod's ResourceClaims and extended resources.

mod args;
mod binding;
mod fit;
mod resources;

pub use resources::DynamicResources;

orlop_sdk::export_scheduler!(DynamicResources);
