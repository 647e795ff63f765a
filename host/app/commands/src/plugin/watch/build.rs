//! Runs `orlop plugin build` in its own session and process group, which cannot outlive the caller.
//!
//! The child kills its group when its standard input is closed. That covers a dropped future and a killed parent alike.

use crate::plugin::{BuildArgs, Verdict, author, module};
use anyhow::{Context, Result, ensure};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, setsid};
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::PathBuf;
use std::process::Stdio;
use tokio::process::Command;

/// Builds a project. The compiler's messages go to standard error. Cancel-safe.
pub(super) async fn build(project: PathBuf, plugin_cache: PathBuf) -> Result<Vec<u8>> {
    let mut output = File::from(memfd_create("module", MFdFlags::MFD_CLOEXEC)?);

    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("orlop")
        .args(["plugin", "build", "--supervised", "--plugin-cache"])
        .args([plugin_cache, project]);
    command.stdin(Stdio::piped()).stdout(output.try_clone()?);
    let mut child = command.spawn().context("cannot start `orlop plugin build`")?;

    // `wait` would close the pipe.
    let _pipe = child.stdin.take();
    ensure!(child.wait().await?.success(), "the build failed, so the cluster was not changed");

    let read = move || {
        let mut wasm = Vec::new();
        output.rewind()?;
        output.read_to_end(&mut wasm)?;
        Ok(wasm)
    };
    tokio::task::spawn_blocking(read).await?
}

/// The child's side of [`build`], which writes the module to standard output. The self-test is left to the cluster, so that the module is compiled only once.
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
    let wasm = module::build(&module::project(&args.directory)?, &workbench, false)?;
    io::stdout().write_all(&wasm)?;
    io::stdout().flush()?;
    Ok(Verdict::Success)
}
