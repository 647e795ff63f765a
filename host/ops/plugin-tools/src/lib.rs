//! Tools for plugin authors: templates, builds, golden tests, benchmarks, replay of recordings from a live cluster, and
//! comparison of two versions.
//!
//! [`template`] creates a project, [`project`] reads it, and [`builder`] turns it into a module, with [`languages`],
//! [`golang`] and [`rego`] for the languages that need more than a compiler. A [`workbench`] loads the module into the
//! sandbox. [`golden`] reads a test's input into the type for the plugin's kind, and runs it there. [`bench`](mod@bench),
//! [`faults`] and [`compare`] start from the same inputs.
//!
//! This crate never connects to a cluster; the command line does. A test runs the same code as a cluster: the scheduler's
//! engine, or the controller manager or the admission chain with the API server of a [`test_cluster`]. The objects in a
//! test stay JSON, because they can be of any kind, and the plugin must receive all of their fields.
#![forbid(unsafe_code)]

pub mod bench;
pub mod builder;
pub mod compare;
pub mod faults;
pub mod golang;
pub mod golden;
mod head;
pub mod host;
pub mod interpreters;
pub mod json_file;
pub mod languages;
pub mod manifests;
pub mod policy_directory;
pub mod project;
mod reconcile;
pub mod rego;
pub mod replay;
pub mod resources;
pub mod sections;
pub mod sources;
pub mod template;
pub mod test_cluster;
mod verdict;
pub mod workbench;
