//! OCI images: names, the store on disk, archives, layers, registries.

pub mod archive;
pub mod artifact;
pub mod client;
pub mod credentials;
mod download;
pub mod manifest;
mod parents;
pub mod pull;
pub mod reference;
pub mod registries;
pub mod space;
pub mod store;
mod tar_reader;
pub mod unpack;
