//! gRPC: with container runtimes, storage drivers and device plugins over unix sockets, and with etcd and its clients.
//!
//! Messages are declared by [`messages!`], with only the fields that somebody reads or writes: no compiler of protobuf is needed.
#![forbid(unsafe_code)]

mod client;
mod codec;
mod endpoint;
mod messages;
mod server;
mod single;
mod socket;

pub use client::Client;
pub use endpoint::Endpoint;
pub use server::{Call, Reply, Requests, answer, serve};
pub use single::serve_single;
pub use socket::listen;
pub use tonic::body::Body;
pub use tonic::{Code, Status};

/// `map<string, string>`
pub type Map = std::collections::BTreeMap<String, String>;

/// A failure as Go's programs word it, which is what people search for.
pub fn describe(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

#[cfg(test)]
mod tests;
