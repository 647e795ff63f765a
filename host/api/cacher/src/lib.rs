//! The watch cache of the API server: one copy of every object, its storage format, and selectors.
#![forbid(unsafe_code)]

pub mod cache;
pub mod resources;
pub mod selectors;
pub mod status;
pub mod storage;
