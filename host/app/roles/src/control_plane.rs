//! What the services around an API server need, whether or not its process is also a node.

use super::Tasks;
use super::settings::ClusterSettings;
use super::store::StoreBackend;
use crate::directories::Layout;
use orlop_apiserver::ApiServer;
use orlop_plugin_manager::PluginSystem;
use std::sync::Arc;

/// A control plane that is about to serve.
pub(super) struct ControlPlane<'a> {
    /// The name of this server in the store and in Leases.
    pub(super) name: &'a str,
    /// The URL at which clients reach the cluster.
    pub(super) url: &'a str,
    pub(super) layout: &'a Layout,
    pub(super) cluster: &'a ClusterSettings,
    pub(super) api: &'a Arc<ApiServer>,
    pub(super) plugins: &'a PluginSystem,
    pub(super) backend: &'a StoreBackend,
    pub(super) tasks: &'a Tasks,
}
