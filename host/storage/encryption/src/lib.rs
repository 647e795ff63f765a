//! Objects encrypted at rest: a [`Store`](orlop_store::Store) in front of another one, with the keys of a file in
//! the form of Kubernetes' `EncryptionConfiguration`.
//!
//! What lies below, and so logs, snapshots and an etcd, holds only what is encrypted.
#![forbid(unsafe_code)]

mod config;
mod keys;
mod rotation;
mod store;
#[cfg(test)]
mod tests;

pub use config::ConfigError;
pub use keys::Keys;
pub use rotation::Usage;
pub use store::Encrypted;
