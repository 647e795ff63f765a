//! What an adapter may ask of the plugin manager, without depending on it.

use crate::masters::Masters;
use crate::set::PluginSets;
use orlop_client::admission::PolicyVersion;
use orlop_plugin::Kind;
use tokio::sync::watch;

/// The publisher of the set.
pub trait PluginProvider: Send + Sync {
    /// Subscribes to the snapshots.
    fn sets(&self) -> PluginSets;

    /// Turns true when the built-in admission plugins have been staged.
    fn builtins_loaded(&self) -> watch::Receiver<bool>;

    /// Turns true when the built-in admission plugins and the user plugins that existed at startup have been staged.
    fn users_loaded(&self) -> watch::Receiver<bool>;

    /// Turns true when all plugins that existed at startup have been staged.
    fn complete(&self) -> watch::Receiver<bool>;

    /// Advances after the set and the policy have come to reflect a change of their objects.
    fn policy_versions(&self) -> watch::Receiver<PolicyVersion>;

    /// The members of the control plane.
    fn masters(&self) -> &Masters;

    /// Whether this master reports the status of this kind of plugin.
    fn leads_for(&self, kind: Kind) -> bool;
}
