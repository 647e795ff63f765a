//! NodeAffinity: selects nodes by their labels (`nodeSelector` and `affinity.nodeAffinity`).

mod affinity;
mod args;

pub use affinity::NodeAffinity;
