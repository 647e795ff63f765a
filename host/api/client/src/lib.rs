//! The client through which all other components use the API server.
//!
//! [`ApiClient`] is the transport. In the API server's process it is a loopback client that shares `Arc<Object>`s with
//! the watch cache; elsewhere it uses HTTPS. Components do not call it themselves. They make requests with [`Api`], which
//! returns the types of `orlop-types`, and they follow a resource with an [`Informer`], which keeps a [`Cache`] current.
//! [`Caches`] shares informers between the users of one client, [`Discovery`] follows which resources are served, and a
//! [`Confinement`] limits a client or an informer to the namespaces of a plugin.
#![forbid(unsafe_code)]

pub mod admission;
pub mod api;
pub mod authorization;
mod confinement;
pub mod delta;
pub mod discovery;
pub mod events;
pub mod https;
pub mod informer;
pub mod ingress_status;
pub mod lease;
mod metrics;
mod name;
mod persistence;
pub mod plugin_streams;
pub mod transfer;
mod typed;
pub mod workqueue;
pub mod write;

pub use api::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, Propagation,
    ResourceRef, WatchEvent, WatchOptions, WatchStream, WriteOptions,
};
pub use confinement::Confinement;
pub use discovery::{Coverage, Discovery, Served};
pub use events::{EventRecorder, EventSource, Occurrence, RecorderOptions};
pub use https::{HttpsClient, HttpsConfig, ServerAddress};
pub use informer::{
    Cache, Caches, Delta, IndexFn, Informer, RefreshError, ServiceCaches, ServiceInformers,
    ServiceSubscriber, SharedCache,
};
pub use lease::{Fence, Leader, LeaderConfig, LeaderElector, Leadership};
pub use name::{InvalidName, check_name};
pub use persistence::Persistence;
pub use typed::{Api, DynamicApi, Patch};
pub use workqueue::{RateLimits, WorkQueue};

/// The header in which a master tells a node the UID of the pod that a request for logs, exec, attach or port-forward is
/// for. A force-deleted pod of the same name may still be running there.
pub const POD_UID_HEADER: &str = "orlop-pod-uid";
