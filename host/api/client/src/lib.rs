//! How every part but the apiserver reaches the API.
//!
//! [`ApiClient`] is the one door: in process it is the apiserver's loopback, which shares
//! `Arc<Object>` with the watch cache; elsewhere it speaks HTTPS. [`Informer`] keeps a local
//! cache of one resource on top of it.
#![forbid(unsafe_code)]

pub mod admission;
pub mod api;
pub mod authorization;
pub mod events;
pub mod https;
pub mod informer;
pub mod lease;
mod metrics;
pub mod plugin_streams;
pub mod workqueue;
pub mod write;

pub use api::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, Propagation,
    ResourceRef, WatchEvent, WatchOptions, WatchStream, WriteOptions,
};
pub use events::{EventRecorder, EventSource, Occurrence, RecorderOptions};
pub use https::{HttpsClient, HttpsConfig, ServerAddress};
pub use informer::{Cache, Delta, IndexFn, Informer, ServiceCaches, ServiceInformers, ServiceSubscriber};
pub use lease::{Fence, Leader, LeaderConfig, LeaderElector, Leadership};
pub use workqueue::{RateLimits, WorkQueue};
