//! The network access of plugins: HTTPS requests to granted endpoints, and image look-ups.
//!
//! The plugin manager tells the master's one [`Gateway`] which [`Endpoint`]s each plugin was granted, and the gateway keeps
//! a client for each. Controllers and admission plugins reach these clients through their queries, which name an endpoint
//! or an image. Cloud plugins reach theirs through [`CloudEndpoints`], by URL. The manager reads the failures back for
//! the Plugin's status.
//!
//! Invariants:
//! - Every request goes through `client::EndpointClient`, which applies the endpoint's limits, adds its credentials and
//!   records its health. It uses no proxy and follows no redirect.
//! - Credentials are redacted from everything that a plugin receives.
//! - Endpoints share no queue and no connection.
//! - A pod's pull Secrets affect only its own namespace: not the results of others, and not the endpoint's health.
#![forbid(unsafe_code)]

mod address;
mod client;
mod cloud;
mod credentials;
mod endpoint;
mod error;
mod gateway;
mod health;
mod images;
mod keyed;
mod limiter;
mod message;
mod outbound;
mod redaction;
mod retry_after;
mod tls;

pub use cloud::{CloudEndpoints, CloudOperation, JOIN_TOKEN};
pub use endpoint::{Endpoint, EndpointError, EndpointListError, Limits, SideEffectClass, UrlError};
pub use error::GatewayError;
pub use gateway::Gateway;
pub use images::cosign;
pub use message::{Request, Response};

#[cfg(test)]
mod tests;
