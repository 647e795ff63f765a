//! Modules of the forms that the host recognizes, but no longer runs.

use crate::section;

/// Returns code without a manifest that exports version 1 of the admission interface. It cannot be compiled.
pub fn code() -> Vec<u8> {
    wat::parse_str(r#"(module (func (export "orlop:admission/plugin@1.0.0#validate")))"#).unwrap()
}

/// Returns a module that is retired with any admission manifest, and with the manifest of another retired form.
pub fn module(manifest: &str) -> Vec<u8> {
    let mut module = code();
    section(&mut module, "orlop:manifest", manifest.as_bytes());
    module
}
