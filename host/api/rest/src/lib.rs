//! The verbs of the Kubernetes API, independent of HTTP: get, list, watch, create, update, patch and delete.
//!
//! [`read::Reader`] and [`write::Writer`] work for every type and know none by name. What is special about pods, Services and other
//! single types is in [`builtin`]. [`dispatch::Rest`] connects the two.
#![forbid(unsafe_code)]

pub mod builtin;
pub mod controller;
pub mod decode;
pub mod delete;
pub mod dispatch;
pub mod list_options;
pub mod metrics;
pub mod patch;
pub mod read;
pub mod scale;
pub mod transaction;
pub mod write;

mod hooks;
mod policy_fence;
