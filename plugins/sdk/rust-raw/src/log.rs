//! Logging. Messages go to the host's log on WebAssembly, and to standard error in native builds.

/// The severity of a message. The numbers match `orlop:types/log`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Level {
    /// A human must act.
    Error = 0,
    /// The plugin is degraded but will recover by itself.
    Warn = 1,
    /// State changed.
    Info = 2,
    /// Diagnostics for the plugin's author.
    Debug = 3,
    /// High-volume diagnostics for the plugin's author.
    Trace = 4,
}

#[cfg(target_family = "wasm")]
#[allow(unsafe_code, missing_docs, unreachable_pub, reason = "generated bindings")]
mod bindings;

/// Writes one line.
pub fn write(level: Level, message: &str) {
    #[cfg(target_family = "wasm")]
    bindings::orlop::types::log::log(level as u32, message);
    #[cfg(not(target_family = "wasm"))]
    eprintln!("{level:?}: {message}");
}

/// Sends panic messages to the host's log, so that they appear in the failure that the user sees. The export macros
/// call this once per instance.
pub fn install_panic_hook() {
    #[cfg(target_family = "wasm")]
    std::panic::set_hook(Box::new(|info| write(Level::Error, &info.to_string())));
}
