//! The Rust types of API objects, and the names of their resources.
//!
//! Clients and caches pass an [`Object`](orlop_apimachinery::Object), which holds JSON text and a little parsed metadata.
//! [`Decode::decode`] turns it into a type. There are three sorts of types:
//!
//! - Kubernetes' kinds are those of `k8s-openapi`. This crate exports their API groups, as in [`core::v1::Pod`].
//! - Orlop's small kinds are in [`orlop`]. Those of the batch queue and of plugins have their own crates.
//! - A *view* is a struct with a few fields of a kind, for code that reads many objects. It lives beside its reader,
//!   and implements [`Kind`] with [`kind!`].
//!
//! The traits in [`prelude`] shorten the way through the optional fields of these types. [`resources`] declares the name
//! of each resource.
//!
//! A type ignores the fields that it does not know. Never write a decoded object back: send a patch, or apply the
//! fields that you own.
#![forbid(unsafe_code)]

mod condition;
pub mod definition;
mod field;
mod kind;
mod kubernetes;
mod metadata;
pub mod metrics;
pub mod nodes;
pub mod orlop;
pub mod pods;
pub mod resources;
pub mod rules;
#[cfg(test)]
mod tests;

pub use condition::{ConditionRef, ConditionStatus, HasConditions};
pub use field::nullable;
pub use k8s_openapi::ByteString;
pub use k8s_openapi::api::*;
pub use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
pub use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
pub use k8s_openapi::apimachinery::pkg::apis::meta;
pub use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
pub use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
pub use kind::{Decode, DecodeError, Kind, decode_or_warn};
pub use kubernetes::{HasSpec, HasStatus};
pub use metadata::HasMetadata;

/// The traits that give objects their methods.
pub mod prelude {
    pub use crate::nodes::NodeExt as _;
    pub use crate::pods::PodExt as _;
    pub use crate::{Decode as _, HasConditions as _, HasMetadata as _, HasSpec as _, HasStatus as _};
}

/// What the exported macros refer to.
#[doc(hidden)]
pub mod macros {
    pub use crate::kind::parse;
    pub use orlop_apimachinery::Gvr;
    pub use {serde, serde_json};
}
