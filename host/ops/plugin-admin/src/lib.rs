//! Operates the plugins of a cluster: installs, promotes, rolls back and deletes them, grants their permissions, and
//! reads their status and logs. It does the work of `orlop plugin` and of `orlop dev --plugin`.
//!
//! An operation takes a [`Session`], or an [`Environment`] if it needs no cluster. If it needs a cluster only for some
//! inputs, or checks its input first, it takes a future `connect`. Nothing here prints or prompts: an operation returns
//! values, and reports its steps to a [`Progress`].
//!
//! Most operations have the same steps. [`lookup`] reads the Plugin, the operation changes its spec, and [`cluster`] writes
//! that and waits until the status shows the result. With `orlop attach`, [`rbac`] also writes the plugin's roles.
//!
//! Building and testing a plugin belong to `orlop-plugin-tools`.
#![forbid(unsafe_code)]

pub mod apply;
pub mod attached;
pub mod audit;
pub mod audit_settings;
pub mod catalog;
pub mod check;
pub mod cluster;
pub mod delegation;
pub mod delete;
pub mod directory;
mod discovery;
mod draft;
pub mod dry_run;
pub mod endpoints;
mod error;
pub mod finalizers;
pub mod interpreters;
mod kinds;
pub mod last_applied;
pub mod lookup;
pub mod module;
pub mod permissions;
pub mod policy_settings;
pub mod profiles;
mod progress;
pub mod promotion;
pub mod rbac;
pub mod registry;
pub mod replacement;
mod session;
pub mod spec;
pub mod status;
pub mod stranded;
pub mod streams;
mod upload;
mod waiting;
pub mod watch;

pub use error::{format_error, skip_if_forbidden};
pub use progress::{Progress, Verdict};
pub use session::{Environment, Session};
