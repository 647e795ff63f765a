//! Runs gofmt and go vet on the Go SDK, and on the templates, examples and conformance plugins that use it.

use crate::book::repository_files;
use crate::shell::{output, root, run, step};
use crate::tools::GO;
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) fn check() -> Result<()> {
    GO.provide()?;
    step("checking Go");
    let sources = sources()?;
    let unformatted = output(Command::new("gofmt").arg("-l").args(&sources))?;
    ensure!(unformatted.is_empty(), "run `cargo xtask fix` to format these files:\n{unformatted}");

    // A template is not a valid module, so each plugin is checked as a list of files in the SDK's module.
    let mut plugins: BTreeMap<Option<&Path>, Vec<&Path>> = BTreeMap::new();
    for file in sources.iter().filter(|file| !file.starts_with(sdk())) {
        plugins.entry(file.parent()).or_default().push(file);
    }
    run(vet().arg("./..."))?;
    plugins.into_values().try_for_each(|files| run(vet().args(files)))
}

pub(crate) fn fix() -> Result<()> {
    GO.provide()?;
    run(Command::new("gofmt").arg("-w").args(sources()?))
}

fn sdk() -> PathBuf {
    root().join("plugins/sdk/go")
}

fn sources() -> Result<Vec<PathBuf>> {
    let files = repository_files()?.into_iter().map(|file| root().join(file));
    Ok(files.filter(|file| file.extension().is_some_and(|extension| extension == "go")).collect())
}

fn vet() -> Command {
    let mut command = Command::new("go");
    // vet compiles the standard library only for its types, which needs no optimization.
    command.args(["vet", "-gcflags=all=-N -l -dwarf=false"]).current_dir(sdk());
    command.envs([("GOOS", "wasip1"), ("GOARCH", "wasm"), ("GOTOOLCHAIN", "local"), ("GOGC", "400")]);
    command.env_remove("GOROOT");
    command
}
