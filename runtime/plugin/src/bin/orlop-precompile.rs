//! `orlop-precompile ARCHIVE MODULE...`: the build step that compiles the built-in plugins to native code.

use orlop_apimachinery::ErrorChain;
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::{env, fs};

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", ErrorChain(&*error));
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let mut paths = env::args_os().skip(1).map(PathBuf::from);
    let archive = paths.next().ok_or("usage: orlop-precompile ARCHIVE MODULE...")?;
    let modules = paths
        .map(|path| fs::read(&path).map_err(|error| format!("cannot read {}: {error}", path.display())))
        .collect::<Result<Vec<_>, _>>()?;

    // An unchanged archive keeps its modification time, so that cargo does not rebuild the binary.
    let previous = fs::read(&archive).unwrap_or_default();
    if let Some(bytes) = orlop_plugin::precompile(&modules, &previous)? {
        orlop_durable::write(&archive, bytes, 0o644)
            .map_err(|error| format!("cannot write {}: {error}", archive.display()))?;
    }
    Ok(())
}
