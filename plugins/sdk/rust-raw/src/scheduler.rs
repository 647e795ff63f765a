//! Scheduler plugins, with a per-node API and a batch API.
//!
//! The per-node API is the simpler one: implement [`NodePlugin`] and export it with
//! [`export_scheduler!`](crate::export_scheduler)`(per_node MyPlugin)`. Your code evaluates one pod against
//! one node. The SDK maintains the mirror, iterates over nodes, packs the results and collects the reasons.
//!
//! ```
//! use orlop_sdk::scheduler::{Node, NodePlugin, Preparation, Reason};
//! use orlop_sdk::serde_json::Value;
//!
//! /// A pod that names a disk type fits only nodes with a matching label.
//! struct DiskType;
//!
//! impl NodePlugin for DiskType {
//!     type Prepared = String;
//!
//!     fn new(_args: &[u8]) -> Result<Self, String> {
//!         Ok(Self)
//!     }
//!
//!     fn prepare(&self, pod: &Value) -> Result<Preparation<String>, String> {
//!         let wanted = pod.pointer("/metadata/annotations/disk-type").and_then(Value::as_str);
//!         Ok(wanted.map_or(Preparation::Skip, |w| Preparation::Ask(w.to_owned())))
//!     }
//!
//!     fn filter(&self, wanted: &String, node: &Node<'_>) -> Result<(), Reason> {
//!         if node.label("disk-type") == Some(wanted) {
//!             return Ok(());
//!         }
//!         Err(Reason::unresolvable("node(s) didn't have the wanted disk type"))
//!     }
//! }
//! ```
//!
//! The batch API is faster: implement [`BatchPlugin`], which maps the WIT to Rust, over your own [`Mirror`].
//! You can test both natively by passing them [`Delta`]s that you build by hand or with [`testing`].

mod answer;
mod batch;
pub mod column;
mod delta;
pub mod dictionary;
pub mod gpu;
pub mod lanes;
mod mirror;
pub mod node_selector;
mod objects;
mod per_node;
mod placing;
mod rebalancing;
pub mod testing;
mod topology;
pub mod volumes;

pub use crate::controller::Write;
pub use answer::{Asked, Explanation, Prepared, Reason};
pub use batch::BatchPlugin;
pub use delta::{Delta, DictionaryDelta, ListCells, Stale, Synced};
pub use mirror::{Mirror, Replaced, Taint, each_bit, narrow, pack, set_bit, test_bit, tolerates};
pub use objects::{ObjectChange, Objects};
pub use orlop_apimachinery::protocol::devices::{MAX_OFFERED, OfferedDevice};
pub use per_node::{Node, NodePlugin, PerNode, Preparation};
pub use placing::{Binder, CandidatePods, Decision, Placement, Verdict};
pub use rebalancing::{Proposal, RebalanceSettings};
pub use topology::{NO_DOMAIN, Topology, pod_changes};

#[cfg(target_family = "wasm")]
#[doc(hidden)]
#[allow(
    unsafe_code,
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated bindings"
)]
pub mod bindings;

#[cfg(target_family = "wasm")]
#[doc(hidden)]
pub mod glue;

/// Exports a type as the plugin, and embeds `manifest.json`. Use `export_scheduler!(T)` if `T` implements
/// [`BatchPlugin`](crate::scheduler::BatchPlugin), and `export_scheduler!(per_node T)` if it implements
/// [`NodePlugin`](crate::scheduler::NodePlugin).
///
/// The plugin exports every interface of `orlop:scheduler/scheduler-full@2.0.0`, but the host calls only the hooks that
/// the manifest declares. In native builds, the macro expands to the manifest only.
#[macro_export]
macro_rules! export_scheduler {
    (per_node $plugin:ident) => {
        $crate::export_scheduler!(@ $crate::scheduler::PerNode<super::$plugin>);
    };
    ($plugin:ident) => {
        $crate::export_scheduler!(@ super::$plugin);
    };
    (@ $plugin:ty) => {
        $crate::embed_manifest!();
        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_export {
            type Exported = $crate::scheduler::glue::Glue<$plugin>;
            $crate::scheduler::bindings::export!(Exported with_types_in $crate::scheduler::bindings);
            $crate::lifecycle::bindings::export!(Exported with_types_in $crate::lifecycle::bindings);
        }
    };
}
