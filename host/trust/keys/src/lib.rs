//! One keyring for all masters.
//!
//! Each master keeps the [`orlop_pki::Keyring`] in its folder, since it needs it before it has a store. A change is written to
//! the store, sealed, from where all take it; each says there which generation it has. Any master takes the next step of a
//! rotation once all have said so.
#![forbid(unsafe_code)]

mod api;
mod keeper;
mod record;
#[cfg(test)]
mod tests;
pub mod wire;

pub use keeper::{Keys, KeysError, Members, catch_up};
