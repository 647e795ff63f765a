//! The network access of plugins: HTTPS requests to granted endpoints, and image look-ups.
//!
//! Invariants:
//! - Every request goes through `client::EndpointClient`, which applies the endpoint's limits, adds its credentials and
//!   records its health. It uses no proxy and follows no redirect.
//! - Credentials are redacted from everything that a plugin receives.
//! - Endpoints share no queue and no connection.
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
