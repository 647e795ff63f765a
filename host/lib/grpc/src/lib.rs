//! gRPC for container runtimes, CSI drivers and device plugins over Unix sockets, and for etcd and its clients.
//!
//! Messages are declared with [`messages!`] and contain only the fields that Orlop uses, so no protobuf compiler is
//! needed.
#![forbid(unsafe_code)]

mod authority;
mod client;
mod codec;
mod endpoint;
mod messages;
mod once;
mod server;
mod socket;

pub use client::Client;
pub use endpoint::{Endpoint, EndpointError};
pub use once::OneShotCall;
pub use server::{Call, Reply, Requests, answer, serve};
pub use socket::listen;
pub use tonic::body::Body;
pub use tonic::{Code, Status};

/// `map<string, string>`
pub type Map = std::collections::BTreeMap<String, String>;

/// Formats a status as Go programs do, because users search for that text.
pub fn describe(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

#[cfg(test)]
mod tests;
