//! The interpreters of Python and JavaScript, which only packages embed.
//!
//! They are not reproducible, so they are built once for each version of their sources. All packages and architectures
//! from one target directory therefore have the same ones. The files in `target/orlop/interpreters` are:
//!
//! - `NAME.wasm`, `NAME.zst`: an interpreter, plain and compressed
//! - `NAME.sources`: the digest of its sources
//! - `precompiled`, `<target>/precompiled`: the native code of all interpreters and of the built-in plugins

use crate::architecture::Architecture;
use crate::artifacts::{self, write_compressed, write_if_changed};
use crate::package::{copy, remove_directory};
use crate::prerequisites;
use crate::shell::{output, root, run, step};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each interpreter in `plugins/interpreters`, and its SDK in `plugins/sdk`.
const ALL: [(&str, &str); 2] = [("javascript", "typescript"), ("python", "python")];

/// The built interpreters.
pub(crate) struct Interpreters {
    directory: PathBuf,
}

impl Interpreters {
    /// Builds those whose sources have changed. This needs access to PyPI and npm.
    pub(crate) fn build() -> Result<Self> {
        install_tools()?;
        let interpreters =
            Self { directory: std::path::absolute(artifacts::directory().join("interpreters"))? };
        for (name, sdk) in ALL {
            interpreters.build_one(name, &root().join("plugins/sdk").join(sdk))?;
        }
        Ok(interpreters)
    }

    fn build_one(&self, name: &str, sdk: &Path) -> Result<()> {
        let file = |extension| self.directory.join(name).with_extension(extension);
        let work = file("work");
        remove_directory(&work)?;
        copy(&sdk.join("orlop"), &work.join("orlop"))?;
        copy(&root().join("plugins/interpreters").join(name), &work.join("interpreter"))?;

        let sources = digest(&work)?;
        if !file("wasm").is_file() || fs::read_to_string(file("sources")).ok().as_ref() != Some(&sources) {
            step(&format!("building the {name} interpreter"));
            // An interruption must not leave the digest of other sources beside the module.
            write_if_changed(&file("sources"), b"")?;
            run(Command::new("sh").arg("interpreter/build.sh").current_dir(&work))?;
            fs::rename(work.join("target/interpreter.wasm"), file("wasm"))
                .with_context(|| format!("the build script of {name} wrote no interpreter"))?;
            write_if_changed(&file("sources"), sources.as_bytes())?;
        }

        write_compressed(&file("zst"), &fs::read(file("wasm"))?)?;
        remove_directory(&work)
    }

    /// Compiles them and the built-in plugins with the compiler in the directory `binaries`.
    pub(crate) fn precompile(&self, architecture: Architecture, binaries: &Path) -> Result<()> {
        let archive =
            self.directory.join(architecture.cross_target().unwrap_or_default()).join("precompiled");

        // The compiler reuses the code that the archive has.
        if !archive.is_file() {
            copy(&artifacts::precompiled_file(architecture), &archive)?;
        }

        step("compiling the interpreters to native code");
        let mut command = artifacts::precompiler(architecture, binaries, &archive)?;
        command.args(ALL.map(|(name, _)| self.directory.join(name).with_extension("wasm")));
        run(command.arg(artifacts::directory().join("rego.wasm")))
    }

    /// The variable with which a build of `orlop` embeds them, after [`Self::precompile`].
    pub(crate) fn variable(&self) -> (&'static str, &Path) {
        ("ORLOP_INTERPRETERS", &self.directory)
    }
}

/// Installs pip and npm, or prints the command if the user lacks permission.
pub(crate) fn install_tools() -> Result<()> {
    prerequisites::pip()?;
    prerequisites::programs(&[("npm".to_owned(), "npm".to_owned())])
}

/// Returns the digest of the names and contents of the files in a directory, apart from Python's bytecode.
fn digest(directory: &Path) -> Result<String> {
    let mut find = Command::new("find");
    find.args([".", "-type", "f", "!", "-name", "*.pyc", "-exec", "sha256sum", "{}", "+"]);
    let sums = output(find.current_dir(directory))?;

    let mut lines: Vec<_> = sums.lines().collect();
    lines.sort_unstable();
    Ok(crate::image::digest(lines.join("\n").as_bytes()))
}
