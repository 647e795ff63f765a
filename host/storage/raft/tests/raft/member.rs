//! One member and its data directory.

mod crash;
mod damage;
mod directory;
mod formats;
mod running;
mod store;
