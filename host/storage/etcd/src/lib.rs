//! The etcd v3 API in both directions: [`Server`] serves it for a member of Orlop's store, and [`EtcdStore`] uses an
//! external etcd as the store.
//!
//! Sources: etcd's `rpc.proto`, `v3lock.proto` and `v3election.proto`, and the responses of etcd 3.4.
#![forbid(unsafe_code)]

mod convert;
mod errors;
mod external;
mod permissions;
mod server;
#[cfg(test)]
mod tests;
pub mod wire;

pub use external::{Cluster, EtcdStore};
pub use permissions::{GROUP, Role};
pub use server::Server;
#[doc(hidden)]
pub use server::{ProbeError, probe, samples};
