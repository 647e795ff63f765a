//! Runs `orlop plugin build` in its own session and process group, which cannot outlive the caller.
//!
//! The child kills its group when its standard input is closed. That covers a dropped future and a killed parent alike.

use crate::plugin::{BuildArgs, Verdict, author, inspect};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, setsid};
use orlop_plugin::Inspection;
use orlop_plugin_tools::project::Project;
use std::io;
use std::path::Path;
use std::process::Stdio;
use tokio::process::Command;

/// The result of a build.
pub(super) struct Module {
    pub(super) wasm: Vec<u8>,
    pub(super) inspection: Inspection,
}

/// Builds a project. The compiler's messages go to standard error. Cancel-safe.
pub(super) async fn build(project: &Path, plugin_cache: &Path) -> Result<Module> {
    ensure!(project.is_dir(), "the directory {} does not exist", project.display());

    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("orlop")
        .args(["plugin", "build", "--supervised", "--plugin-cache"])
        .args([plugin_cache, project]);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.spawn().context("cannot start `orlop plugin build`")?;

    // `wait` would close the pipe.
    let _pipe = child.stdin.take();
    ensure!(child.wait().await?.success(), "the build failed, so the cluster was not changed");

    let file = Project::load(project)?.module();
    let (wasm, inspection) = tokio::task::spawn_blocking(move || inspect::load(&file)).await??;
    Ok(Module { wasm, inspection })
}

/// The child's side of [`build`]. The self-test is left to the cluster, so that the module is compiled only once.
pub(in crate::plugin) fn run_in_child(args: BuildArgs) -> Result<Verdict> {
    // In a background process group, a tool that uses the terminal would be stopped forever.
    setsid().context("cannot detach the build from the terminal")?;

    // The build tools must not inherit the signals that `orlop dev` blocks.
    SigSet::empty().thread_set_mask()?;
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = killpg(Pid::this(), Signal::SIGKILL);
    });

    // The sources are not recorded, because the cluster's data directory may be among them.
    let workbench = author::workbench_with_cache(args.plugin_cache)?;
    author::build_module(&Project::load(&args.directory)?, &workbench, false)?;
    Ok(Verdict::Success)
}
