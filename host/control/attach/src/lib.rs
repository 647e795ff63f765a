//! What the plugin host gets from Orlop's API server, provided for any Kubernetes cluster. `orlop attach` starts it.
//!
//! | On Orlop | Here |
//! |---|---|
//! | built-in `orlop.dev` kinds | [`crds`] |
//! | in-process admission | [`webhook`], on a [`server`] with a maintained [`certificate`] |
//! | the API server's check of `spec.grants` | [`guard`] |
//! | in-process clients and the authorizer of plugins | [`identity`] and [`grants`] |
//! | the Leases of the API servers | [`replicas`] |
//! | the routes for logs, recordings and decisions | [`diagnostics`] |
//! | the API server's probes and metrics | [`health`] |
//!
//! [`preflight`] first checks the cluster and the [`permissions`]. The replicas keep no state of their own: they share
//! their CA and tokens in Secrets, and the leader writes the webhook configurations. [`uninstall`] removes all of it.
#![forbid(unsafe_code)]

pub mod certificate;
pub mod crds;
pub mod diagnostics;
pub mod grants;
pub mod guard;
pub mod health;
pub mod identity;
pub mod installation;
pub mod permissions;
pub mod preflight;
mod rbac;
pub mod replicas;
mod secret;
pub mod server;
pub mod uninstall;
pub mod webhook;

pub use installation::{Endpoint, Features, Installation};

/// Leaves out the fields of a JSON object that are not set.
fn without_nulls(mut object: serde_json::Value) -> serde_json::Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}
