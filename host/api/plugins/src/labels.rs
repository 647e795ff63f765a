//! The labels of the plugin system's objects.

/// Marks the Plugins that the manager creates for built-in plugins.
pub const BUILTIN: &str = "orlop.dev/builtin";

/// Marks a PluginChunk that is going to be deleted. Removing the label prevents that.
pub const UNUSED: &str = "orlop.dev/unused";
