//! Admission plugins: implement [`AdmissionPlugin`], then pass the type to
//! [`export_admission!`](crate::export_admission).
//!
//! ```
//! use orlop_sdk::admission::{AdmissionPlugin, Patch, Request, Response};
//! use orlop_sdk::serde_json::json;
//!
//! struct Team;
//!
//! impl AdmissionPlugin for Team {
//!     fn new(_config: &[u8]) -> Result<Self, String> {
//!         Ok(Self)
//!     }
//!
//!     fn mutate(&self, request: &Request) -> Response {
//!         if request.object.pointer("/metadata/labels/team").is_some() {
//!             return Response::allow();
//!         }
//!         let mut patch = Patch::new();
//!         patch.set(&request.object, &["metadata", "labels", "team"], json!("nobody"));
//!         Response::patch(patch)
//!     }
//! }
//! ```

mod patch;
mod request;

pub use patch::Patch;
pub use request::{Operation, Outcome, Request, Response, UserInfo};

/// An admission plugin. Each instance has one value of this type, and calls never overlap.
pub trait AdmissionPlugin: 'static {
    /// Creates the plugin from the JSON object in `spec.config`, or from `{}` if that is unset.
    ///
    /// # Errors
    /// A message for the user. The host rejects the configuration.
    fn new(config: &[u8]) -> Result<Self, String>
    where
        Self: Sized;

    /// Runs checks that need no input.
    ///
    /// # Errors
    /// A message for the user. The host does not activate the plugin.
    fn self_test(&self) -> Result<(), String> {
        Ok(())
    }

    /// Patches or denies a request. Called only if the manifest lists the `mutate` phase.
    fn mutate(&self, request: &Request) -> Response {
        let _ = request;
        Response::allow()
    }

    /// Allows or denies a request. Called only if the manifest lists the `validate` phase.
    fn validate(&self, request: &Request) -> Response {
        let _ = request;
        Response::allow()
    }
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

/// Exports a type that implements [`AdmissionPlugin`] as the plugin, and embeds `manifest.json`.
///
/// Takes the name of a type that is in scope. In native builds, it expands to the manifest only.
#[macro_export]
macro_rules! export_admission {
    ($plugin:ident) => {
        $crate::embed_manifest!();
        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_export {
            type Exported = $crate::admission::glue::Glue<super::$plugin>;
            $crate::admission::bindings::export!(Exported with_types_in $crate::admission::bindings);
            $crate::lifecycle::bindings::export!(Exported with_types_in $crate::lifecycle::bindings);
        }
    };
}
