//! What several parts of the acceptance tier share. Each module of `tests/` is one part.
#![forbid(unsafe_code)]

/// Defines the bash functions `as_user COMMAND...` and `deploy_with BINARY`, which run without root in the new `$home`.
pub const DEV_AS_USER: &str = include_str!("dev-as-user.sh");
