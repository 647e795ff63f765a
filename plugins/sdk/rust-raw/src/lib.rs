//! The Rust SDK for Orlop plugins.
//!
//! A plugin is a crate of type `cdylib` with a `manifest.json` next to its `Cargo.toml`. Keep the logic in
//! modules that do not depend on WebAssembly, and pass one type to an export macro in `src/lib.rs`. The macros generate
//! exports only when compiling to WebAssembly, so you can test the logic natively with `cargo test`.
//!
//! To build a plugin, run `orlop plugin build` in a directory created by `orlop plugin new`. This runs `cargo build
//! --release --target wasm32-unknown-unknown` and then validates the result as a cluster would. The module embeds its
//! manifest and can be loaded without further processing.

pub mod admission;
pub mod cloud;
pub mod controller;
#[cfg(target_family = "wasm")]
#[doc(hidden)]
pub mod lifecycle;
pub mod log;
pub mod planner;
pub mod scheduler;

pub use orlop_apimachinery as apimachinery;
pub use serde;
pub use serde_json;
#[doc(hidden)]
pub use wit_bindgen;

/// Embeds the `manifest.json` next to the crate's `Cargo.toml` in the plugin.
///
/// The export macros call this. Call it yourself only if you write the exports by hand.
#[macro_export]
macro_rules! embed_manifest {
    () => {
        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, reason = "names a section of the WebAssembly module; nothing is executed")]
        const _: () = {
            const JSON: &[u8] = include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/manifest.json"));
            const fn copy() -> [u8; JSON.len()] {
                let mut bytes = [0; JSON.len()];
                let mut i = 0;
                while i < JSON.len() {
                    bytes[i] = JSON[i];
                    i += 1;
                }
                bytes
            }
            #[used]
            #[unsafe(link_section = "orlop:manifest")]
            static MANIFEST: [u8; JSON.len()] = copy();
        };
    };
}

/// Parses a plugin's configuration. Empty input is treated as `{}`.
///
/// # Errors
/// A message for the user that names the invalid field.
pub fn parse_config<C: serde::de::DeserializeOwned>(json: &[u8]) -> Result<C, String> {
    let json = if json.is_empty() { b"{}" } else { json };
    serde_json::from_slice(json).map_err(|e| format!("config: {e}"))
}
