//! Makes the conformance plugins and the templates part of the workspace, so that they are formatted and linted.
//! The tests build each as a project of its own.

#[path = "admission/src/lib.rs"]
mod admission;
#[path = "../../../../host/ops/plugin-tools/templates/rust-handlers/admission/src/lib.rs"]
mod admission_template;
#[path = "controller/src/lib.rs"]
mod controller;
#[path = "../../../../host/ops/plugin-tools/templates/rust-handlers/controller/src/lib.rs"]
mod controller_template;
#[path = "scheduler/src/lib.rs"]
mod scheduler;
#[path = "../../../../host/ops/plugin-tools/templates/rust-handlers/scheduler/src/lib.rs"]
mod scheduler_template;
