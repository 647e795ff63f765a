//! Planner plugins: implement [`Planner`], then pass the type to [`export_planner!`](crate::export_planner).
//!
//! `wit/planner/planner.wit` describes the state that a planner sees and the steps that it can take.

mod driver;

pub use driver::{Driver, Host};
pub use orlop_apimachinery::protocol::planner::*;

/// Decides which groups start, which get a reservation, and which are evicted.
pub trait Planner: Sized + 'static {
    /// Creates the planner from the JSON object in `spec.config`, or from `{}` if that is unset.
    ///
    /// # Errors
    /// Rejects the configuration, with a message for the user.
    fn new(config: &[u8]) -> Result<Self, String>;

    /// Called before `changes` are applied to `cluster`. Implement it to keep indexes up to date.
    fn changing(&mut self, _cluster: &Cluster, _changes: &Changes) {}

    /// Makes one pass; implement it as an `async fn`. `cluster` does not show the steps that the pass has taken.
    fn plan(&mut self, cluster: &Cluster, host: &Host) -> impl Future<Output = Plan>;
}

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

/// Exports a type that implements [`Planner`] as the plugin, and embeds `manifest.json`.
///
/// Takes the name of a type that is in scope. In native builds, it expands to the `MANIFEST` constant only.
#[macro_export]
macro_rules! export_planner {
    ($plugin:ident) => {
        /// The manifest, as embedded in the plugin.
        pub const MANIFEST: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/manifest.json"));
        $crate::embed_manifest!();
        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_export {
            type Exported = $crate::planner::glue::Glue<super::$plugin>;
            $crate::planner::bindings::export!(Exported with_types_in $crate::planner::bindings);
            $crate::lifecycle::bindings::export!(Exported with_types_in $crate::lifecycle::bindings);
        }
    };
}
