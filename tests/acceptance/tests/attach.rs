//! `orlop attach` on Kubernetes 1.34 with leader election. The module `chart` runs it in pods of a real kubelet, and the
//! others as a process beside the control plane.
//!
//! `ORLOP_EXAMPLES` can name a directory with the built example plugins, as `NAME.wasm`.

mod admission;
mod chart;
mod diagnostics;
mod guard;
mod observe;
mod replicas;
mod scheduling;

use anyhow::Result;
use orlop_tests::{binary, repository, succeed};
use std::process::Command;

/// Builds an example plugin in Rust, and returns the path of its module.
fn example(name: &str) -> Result<String> {
    if let Ok(directory) = std::env::var("ORLOP_EXAMPLES") {
        return Ok(format!("{directory}/{name}.wasm"));
    }

    let root = repository().canonicalize()?;
    let handler = root.join("plugins/examples/handlers").join(name);
    let project = if handler.exists() { handler } else { root.join("plugins/examples/rust-raw").join(name) };
    succeed(Command::new(binary()?).args(["plugin", "build"]).arg(&project).current_dir(root))?;
    Ok(format!("{}/target/orlop/{name}.wasm", project.display()))
}
