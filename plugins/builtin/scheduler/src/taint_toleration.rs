//! TaintToleration: rejects nodes whose taints a pod does not tolerate.
//!
//! Nodes share a small number of taint sets. Each set is evaluated once per class, so a node costs one lookup.

mod toleration;

pub use toleration::TaintToleration;
