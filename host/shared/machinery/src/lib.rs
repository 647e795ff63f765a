//! Kubernetes API machinery: objects, metadata, quantities, selectors, patches, schemas, `Status`.
//!
//! Pure: no tokio, no I/O, no clock. Compiles for `wasm32-unknown-unknown`, because guests use it.
#![forbid(unsafe_code)]

pub mod apply;
pub mod cluster_cidr;
pub mod duration;
mod edits;
pub mod error_chain;
pub mod extent;
pub mod field;
pub mod gvk;
pub mod json;
pub mod local_path;
pub mod managed_fields;
pub mod names;
pub mod node_labels;
pub mod node_network;
pub mod object;
pub mod patch;
pub mod protocol;
pub mod quantity;
pub mod raw;
pub mod resources;
pub mod schema;
pub mod selector;
pub mod status;
pub mod toleration;
pub mod user;

pub use error_chain::ErrorChain;
pub use gvk::{Gvk, Gvr};
pub use object::{Object, ObjectError, ObjectMeta, OwnerReference, Packed};
pub use quantity::Quantity;
pub use schema::SchemaSet;
pub use selector::{FieldSelector, NodeSelector, Selector};
pub use status::{Cause, Reason, Status};
pub use user::UserInfo;
