//! Makes the conformance plugins and the templates part of the workspace, so that they are formatted and linted.
//! The tests build each as a project of its own.

#[path = "admission/src/lib.rs"]
mod admission;
#[path = "controller/src/lib.rs"]
mod controller;
#[path = "scheduler/src/lib.rs"]
mod scheduler;
