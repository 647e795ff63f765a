//! NodeResourcesFit: rejects nodes without enough free resources, and by default prefers the emptiest.
//!
//! The semantics are those of Kubernetes v1.36. The filter compares exact requests. The score (LeastAllocated,
//! MostAllocated or RequestedToCapacityRatio) assumes default CPU and memory requests for containers that have none.

mod args;
mod fast_path;
mod fit;
mod headroom;
mod quotient;
mod shape;

pub use fit::NodeResourcesFit;
