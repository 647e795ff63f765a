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
//! [`preflight`] first checks the cluster and the [`permissions`].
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
pub mod replicas;
pub mod server;
pub mod uninstall;
pub mod webhook;

pub use installation::{Endpoint, Features, Installation};
