//! NodeLoad: prefers nodes with low measured CPU and memory usage.

mod load;

pub use load::NodeLoad;
