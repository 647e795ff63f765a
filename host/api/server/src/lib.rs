//! The Kubernetes API over HTTPS.
//!
//! A general machine: the table of [`orlop_registry`] says which types there are, a strategy per type
//! says what is particular to it, and everything else (decoding, defaults, admission, storage,
//! watch cache, lists, patches, deletion, tables, discovery) knows no type by name.
#![forbid(unsafe_code)]

pub mod authz;
pub mod config;
mod expiry;
pub mod version;

mod admit;
mod aggregation;
mod alloc;
mod audit;
mod authn;
mod binding;
mod body;
mod bootstrap;
mod cache;
mod certificates;
mod components;
mod configuration;
mod conversion;
mod core;
mod decode;
mod definitions;
mod delete;
mod discovery;
mod dispatch;
mod endpoints;
mod escalation;
mod eviction;
mod fairness;
mod gzip;
mod handlers;
mod host_paths;
mod http;
mod impersonate;
mod info;
mod loopback;
mod maintenance;
mod managed;
mod metadata;
mod metrics;
mod moulds;
mod negotiate;
mod node_proxy;
mod openapi;
mod pages;
mod patch;
mod path;
mod plugin_streams;
mod proxy;
mod query;
mod quota;
mod read;
mod render;
mod resources;
mod review;
mod reviewer;
mod schema;
mod secret_tokens;
mod selectors;
mod server;
mod standalone;
mod status;
mod storage;
mod subresources;
mod topology;
mod usage;
mod watch;
mod webhooks;
mod websocket;
mod write;

pub use alloc::ServiceNetwork;
pub use audit::{AuditConfig, AuditError, AuditLogLimits};
pub use authn::{
    AuthenticationConfig, AuthenticationError, OidcConfig, TokenFileError, TokenIssuers, TokenWebhookConfig,
};
pub use authz::AuthorizationWebhookConfig;
pub use cache::UnreadableObjects;
pub use config::{Config, Origin, RequestHeader};
pub use configuration::ConfigurationError;
pub use host_paths::HostPaths;
pub use loopback::LoopbackClient;
pub use pages::{PageRequest, Pages};
pub use server::{ApiServer, Parts, StartError};
pub use standalone::validate_pod;
pub use storage::{cluster_info_key, stored_object};

#[cfg(test)]
mod tests;
