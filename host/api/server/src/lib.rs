//! The Kubernetes API over HTTPS: filters, handlers, discovery, OpenAPI, aggregation and proxies.
//!
//! `server` assembles the parts, and `pipeline` lists the steps of a request. The layers below are separate crates:
//! [`orlop_rest`], [`orlop_admission`], [`orlop_auth`] and [`orlop_cacher`].
#![forbid(unsafe_code)]

pub mod config;
pub mod version;

mod aggregation;
mod audit;
mod body;
mod bootstrap;
mod discovery;
mod endpoints;
mod expiry;
mod fairness;
mod filters;
mod gzip;
mod handlers;
mod host_paths;
mod info;
mod listener;
mod loopback;
mod maintenance;
mod metrics;
mod negotiate;
mod node_proxy;
mod openapi;
mod pages;
mod path;
mod pipeline;
mod plugin_streams;
mod proxy;
mod render;
mod request;
mod response;
mod rewrite;
mod routes;
mod server;
mod simulated;
mod tunnels;
mod usage;
mod watch;
mod websocket;

pub use audit::{AuditConfig, AuditError, AuditLogLimits};
pub use config::{Config, Origin};
pub use host_paths::HostPaths;
pub use loopback::LoopbackClient;
pub use orlop_auth::authn::{
    AuthenticationConfig, AuthenticationError, OidcConfig, RequestHeader, TokenFileError, TokenIssuers,
    TokenWebhookConfig,
};
pub use orlop_auth::authz::{self, AuthorizationWebhookConfig};
pub use orlop_auth::configuration::ConfigurationError;
pub use orlop_cacher::cache::UnreadableObjects;
pub use orlop_cacher::storage::{cluster_info_key, stored_object};
pub use orlop_rest::builtin::pods::standalone::{PodValidationError, validate_pod};
pub use orlop_rest::builtin::services::allocator::ServiceNetwork;
pub use pages::{PageRequest, Pages};
pub use rewrite::Rewrite;
pub use server::{ApiServer, Parts, StartError};

#[cfg(test)]
mod tests;
