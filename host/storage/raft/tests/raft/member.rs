//! One member and its data directory.

mod crash;
mod damage;
pub(crate) mod directory;
mod formats;
mod running;
mod store;
