//! The directories in `~/.cache/orlop`.

use orlop_plugin::{Runtime, RuntimeOptions};
use std::path::PathBuf;

/// Returns this user's cache directory for compiled plugins.
pub fn plugins() -> Option<PathBuf> {
    directory("plugins")
}

/// Returns [`plugins`] if a runtime can use it.
pub fn usable_plugins() -> Option<PathBuf> {
    let options = RuntimeOptions { cache: plugins(), ..RuntimeOptions::default() };
    Runtime::new(&options).ok().and(options.cache)
}

/// Returns this user's cache directory for the interpreters of plugins.
pub fn interpreters() -> Option<PathBuf> {
    directory("interpreters")
}

/// Returns this user's cache directory for the packages that plugins depend on.
pub fn dependencies() -> Option<PathBuf> {
    directory("dependencies")
}

fn directory(name: &str) -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let caches = set("XDG_CACHE_HOME").or_else(|| Some(set("HOME")?.join(".cache")))?;
    caches.is_absolute().then(|| caches.join("orlop").join(name))
}
