//! Shares one keyring among all masters.
//!
//! Each master keeps the [`orlop_pki::Keyring`] in its data directory, because it needs the keys before it can open the
//! store. A change is encrypted and written to the store. Every master picks it up from there and reports which
//! generation it has. Once all have reported, any master takes the next step of a rotation.
#![forbid(unsafe_code)]

mod api;
mod manager;
mod node_names;
mod owners;
mod record;
#[cfg(test)]
mod tests;
pub mod wire;

pub use manager::{Keys, KeysError, Members, catch_up};
pub use owners::CERTIFICATE_ANNOTATION_PREFIX;
