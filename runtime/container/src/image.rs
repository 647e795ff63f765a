//! OCI images: names, the store on disk, archives, layers, registries.

pub mod archive;
pub mod artifact;
pub mod credentials;
pub mod manifest;
mod manifest_download;
pub mod pull;
pub mod reference;
pub mod registries;
pub mod store;
pub mod unpack;
