//! Operates the plugins of a cluster: installs, promotes, rolls back and deletes them, grants their permissions, and
//! reads their status and logs. It does the work of `orlop plugin` and of `orlop dev --plugin`.
//!
//! An operation takes a [`Session`], or an [`Environment`] if it needs no cluster. If it needs a cluster only for some
//! inputs, or checks its input first, it takes a future `connect`. Nothing here prints or prompts: an operation returns
//! values, and reports its steps to a [`Progress`].
//!
//! Building and testing a plugin belong to `orlop-plugin-tools`.

#[path = "api.rs"]
pub(crate) mod api;
pub(crate) mod apply;
#[path = "attached.rs"]
pub(crate) mod attached;
pub(crate) mod audit;
#[path = "audit_flags.rs"]
pub(crate) mod audit_settings;
pub(crate) mod catalog;
#[path = "cluster.rs"]
pub(crate) mod cluster;
#[path = "delegation.rs"]
pub(crate) mod delegation;
pub(crate) mod delete;
pub(crate) mod dry_run;
#[path = "endpoints.rs"]
pub(crate) mod endpoints;
mod error;
pub(crate) mod finalizers;
pub(crate) mod interpreters;
#[path = "last_applied.rs"]
pub(crate) mod last_applied;
pub(crate) mod module;
#[path = "permissions.rs"]
pub(crate) mod permissions;
pub(crate) mod profiles;
mod progress;
#[path = "promotion.rs"]
pub(crate) mod promotion;
pub(crate) mod rbac;
pub(crate) mod registry;
#[path = "replacement.rs"]
pub(crate) mod replacement;
mod session;
#[path = "spec.rs"]
pub(crate) mod spec;
pub(crate) mod status;
#[path = "stranded.rs"]
pub(crate) mod stranded;
pub(crate) mod streams;
#[path = "upload.rs"]
mod upload;
pub(crate) mod watch;

pub(crate) use error::format_error;
pub(crate) use progress::{Progress, Verdict};
pub(crate) use session::{Environment, Session};
