//! NodeDeclaredFeatures: rejects nodes that do not declare the features that a pod needs.

mod features;

pub use features::NodeDeclaredFeatures;
