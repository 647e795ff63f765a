//! etcd's API, version 3, in both directions: [`Server`] offers it in front of a member of Orlop's store, and
//! [`EtcdStore`] makes a store of an etcd that somebody else runs.
//!
//! Source: etcd's `rpc.proto`, `v3lock.proto` and `v3election.proto`, and what etcd 3.4 answers.
#![forbid(unsafe_code)]

mod convert;
mod errors;
mod external;
mod rights;
mod server;
pub mod wire;

pub use external::{Cluster, EtcdStore};
pub use rights::{GROUP, Role};
pub use server::Server;
#[doc(hidden)]
pub use server::{probe, samples};
