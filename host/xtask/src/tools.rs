//! Installs development tools that Debian lacks, or has in too old a version, into the target directory.

use crate::shell::{cargo, run, step, target, which};
use anyhow::{Context, Result};
use std::path::{self, PathBuf};
use std::process::Command;

/// One version of a program.
pub(crate) struct Tool {
    pub(crate) program: &'static str,
    /// The package in conda-forge, and the crate of a Rust program.
    pub(crate) package: &'static str,
    pub(crate) version: &'static str,
}

impl Tool {
    /// A program whose package has the same name.
    pub(crate) const fn new(program: &'static str, version: &'static str) -> Self {
        Self { program, package: program, version }
    }

    /// Returns the path of the program, and first installs it from conda-forge if necessary.
    pub(crate) fn install(&self) -> Result<PathBuf> {
        let path = self.path()?;
        if path.is_file() {
            return Ok(path);
        }

        let package = format!("{}={}", self.package, self.version);
        step(&format!("installing {package}"));
        let micromamba = which("micromamba")
            .with_context(|| format!("installing {package} from conda-forge needs micromamba on the PATH"))?;
        run(Command::new(micromamba)
            .args(["create", "-yq", "--override-channels", "-c", "conda-forge", &package, "-p"])
            .arg(self.prefix()?))?;
        Ok(path)
    }

    /// Like [`Self::install`], but falls back to `cargo install`, which takes several minutes.
    pub(crate) fn install_or_compile(&self) -> Result<PathBuf> {
        if let Err(error) = self.install() {
            eprintln!("warning: {error:#}; compiling it instead");
            run(cargo()
                .args(["install", "--locked", self.package, "--version", self.version, "--root"])
                .arg(self.prefix()?))?;
        }
        self.path()
    }

    fn prefix(&self) -> Result<PathBuf> {
        Ok(path::absolute(target())?.join(format!("tools/{}-{}", self.package, self.version)))
    }

    fn path(&self) -> Result<PathBuf> {
        Ok(self.prefix()?.join("bin").join(self.program))
    }
}
