//! DynamicResources: waits for a pod's ResourceClaims and reserves them.

mod claim;
mod resources;

pub use resources::DynamicResources;

orlop_sdk::export_scheduler!(DynamicResources);
