//! Code shared by the test suites.
//!
//! [`MemoryApi`] is an in-memory API with enough of Kubernetes' semantics to drive informers, controllers, the
//! scheduler and the node agent in unit tests. [`netns`] simulates hosts and pods with network namespaces.
#![forbid(unsafe_code)]

pub mod crun;
pub mod memory;
pub mod mounts;
pub mod netns;
pub mod node_api;
pub mod noise;
pub mod selector;
pub mod shapes;
pub mod wait;

pub use memory::{Call, MemoryApi, Verb};
pub use node_api::StrategicApi;
pub use wait::{eventually, eventually_async};
