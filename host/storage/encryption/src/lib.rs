//! Encryption at rest: a [`Store`](orlop_store::Store) that wraps another store, configured by a Kubernetes
//! `EncryptionConfiguration` file.
//!
//! The underlying store, including its logs, snapshots or external etcd, only sees the encrypted values.
#![forbid(unsafe_code)]

mod config;
mod keys;
mod rotation;
mod store;
#[cfg(test)]
mod tests;

pub use config::{ConfigError, RuleError};
pub use keys::Keys;
pub use rotation::Usage;
pub use store::Encrypted;
