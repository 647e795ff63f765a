//! The annotations of a Plugin.

/// Holds the module if `spec.source.inline` is empty. `kubectl describe` truncates annotations but prints the spec in
/// full.
pub const MODULE: &str = "orlop.dev/module";

/// Lets one generation skip its shadow and canary stages.
pub const PROMOTED: &str = "orlop.dev/promoted";

/// Makes `spec.revision` last only until a field that it has reverted changes.
pub const ROLLBACK: &str = "orlop.dev/rollback";

/// Lets one revision decide without its trial. It is not in the spec, because a master refuses a spec with a field that
/// its release does not know.
pub const SKIP_TRIAL: &str = "orlop.dev/skip-trial";
