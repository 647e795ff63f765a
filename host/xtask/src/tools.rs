//! Installs development tools that Debian lacks, or has in too old a version, into `target/tools`.
//!
//! They come from conda-forge. Programs that are run by name are linked into `target/tools/bin`, which is first on the
//! `PATH` of xtask and of everything that it starts.

use crate::prerequisites;
use crate::shell::{cargo, output, run, step, target};
use anyhow::{Context, Result};
use orlop_preflight::is_on_path;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::{env, fs, iter};

pub(crate) const GO: Requirement = Requirement {
    tool: Tool { program: "go", package: "go-nocgo", version: "1.26.3" },
    companions: &["gofmt"],
    version_args: &["version"],
    minimum: &[1, 26],
};

pub(crate) const KUBECTL: Requirement = Requirement {
    tool: Tool { program: "kubectl", package: "kubernetes-client", version: "1.34" },
    companions: &[],
    version_args: &["version", "--client"],
    minimum: &[1, 32],
};

pub(crate) const NODE: Requirement = Requirement {
    tool: Tool { program: "node", package: "nodejs", version: "22" },
    companions: &["npm", "npx"],
    version_args: &["--version"],
    minimum: &[20],
};

const NEXTEST: Requirement = Requirement::new(Tool::new("cargo-nextest", "0.9.132"), &[0, 9, 132]);
const RCLONE: Requirement = Requirement::new(Tool::new("rclone", "1.73.3"), &[1, 65]);
const MICROMAMBA: Tool = Tool::new("micromamba", "2.9.0");

/// The conda project's own client library. Debian has no conda client, and micromamba's authors do not publish to PyPI.
const RATTLER: &str = "py-rattler==0.30.0";
/// Installs the package `argv[1]` into the prefix `argv[2]`.
/// It skips the shutdown of the interpreter, during which a thread of rattler sometimes aborts the process.
const RATTLER_SCRIPT: &str = "\
import asyncio, os, rattler, sys
host = rattler.VirtualPackage.detect()
records = asyncio.run(rattler.solve(['conda-forge'], [sys.argv[1]], virtual_packages=host))
asyncio.run(rattler.install(records, sys.argv[2], show_progress=False))
os._exit(0)
";

/// Returns the directory with links to the installed programs.
pub(crate) fn bin() -> Result<PathBuf> {
    Ok(path::absolute(target())?.join("tools/bin"))
}

/// Restarts this process with [`bin`] first on the `PATH`, because changing its own environment needs `unsafe`.
pub(crate) fn extend_path() -> Result<()> {
    let bin = bin()?;
    let path = env::var_os("PATH").unwrap_or_default();
    if env::split_paths(&path).next().as_ref() == Some(&bin) {
        return Ok(());
    }

    let path = env::join_paths(iter::once(bin).chain(env::split_paths(&path)))
        .context("cannot add the target directory to the PATH; choose another with CARGO_TARGET_DIR")?;
    let error = Command::new(env::current_exe()?).args(env::args_os().skip(1)).env("PATH", path).exec();
    Err(error).context("cannot restart xtask")
}

/// Puts the programs that the tests run by name on the `PATH`.
pub(crate) fn provide_for_tests() -> Result<()> {
    provide_micromamba()?;
    [GO, KUBECTL, NEXTEST, NODE, RCLONE].iter().try_for_each(Requirement::provide)
}

fn provide_micromamba() -> Result<()> {
    if is_on_path(MICROMAMBA.program) {
        return Ok(());
    }

    prerequisites::pip()?;
    step(&format!("installing {}", MICROMAMBA.spec()));
    let library = target().join("tools/py-rattler");
    run(pip_install().args(["--only-binary=:all:", RATTLER, "--target"]).arg(&library))?;

    MICROMAMBA.fill_prefix(|prefix| {
        let args = ["-c", RATTLER_SCRIPT, &MICROMAMBA.spec()];
        run(Command::new("python3").args(args).arg(prefix).env("PYTHONPATH", &library))
    })?;
    fs::remove_dir_all(library)?;
    MICROMAMBA.link(MICROMAMBA.program)
}

pub(crate) fn pip_install() -> Command {
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile", "--upgrade"]);
    pip.env("PIP_ROOT_USER_ACTION", "ignore");
    pip
}

/// A program that must be on the `PATH`, in a minimum version.
pub(crate) struct Requirement {
    /// What to install if the host's program is missing or too old.
    tool: Tool,
    /// Other programs of the same package.
    companions: &'static [&'static str],
    version_args: &'static [&'static str],
    minimum: &'static [u32],
}

impl Requirement {
    const fn new(tool: Tool, minimum: &'static [u32]) -> Self {
        Self { tool, companions: &[], version_args: &["--version"], minimum }
    }

    /// Installs the program and puts it on the `PATH`, unless a recent enough one is there.
    pub(crate) fn provide(&self) -> Result<()> {
        let reported = output(Command::new(self.tool.program).args(self.version_args));
        if reported.is_ok_and(|text| self.accepts(&text)) && self.companions.iter().copied().all(is_on_path) {
            return Ok(());
        }

        self.tool.install()?;
        iter::once(&self.tool.program).chain(self.companions).try_for_each(|program| self.tool.link(program))
    }

    /// Whether the first version number in a program's output is recent enough.
    fn accepts(&self, reported: &str) -> bool {
        reported
            .split(|c: char| !c.is_ascii_digit() && c != '.')
            .filter(|word| word.contains('.'))
            .find_map(|word| word.split('.').map(str::parse).collect::<Result<Vec<u32>, _>>().ok())
            .is_some_and(|version| version.as_slice() >= self.minimum)
    }
}

/// One version of a program.
pub(crate) struct Tool {
    program: &'static str,
    /// The package in conda-forge, and the crate of a Rust program.
    package: &'static str,
    version: &'static str,
}

impl Tool {
    /// A program whose package has the same name.
    pub(crate) const fn new(program: &'static str, version: &'static str) -> Self {
        Self { program, package: program, version }
    }

    /// Returns the path of the program, and first installs it from conda-forge if necessary.
    pub(crate) fn install(&self) -> Result<PathBuf> {
        self.fill_prefix(|prefix| {
            provide_micromamba()?;
            step(&format!("installing {}", self.spec()));
            let args = ["create", "--yes", "--override-channels", "--channel=conda-forge", &self.spec()];
            // `--quiet` would also hide its errors.
            output(Command::new(MICROMAMBA.program).args(args).arg("--prefix").arg(prefix)).map(drop)
        })
    }

    /// Like [`Self::install`], but falls back to `cargo install`, which takes several minutes.
    pub(crate) fn install_or_compile(&self) -> Result<PathBuf> {
        self.install().or_else(|error| {
            eprintln!("warning: {error:#}; compiling it instead");
            let args = ["install", "--locked", self.package, "--version", self.version, "--root"];
            self.fill_prefix(|prefix| run(cargo().args(args).arg(prefix)))
        })
    }

    /// Returns the path of the program, after `fill` has succeeded once. An interrupted attempt is discarded.
    fn fill_prefix(&self, fill: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
        let prefix = self.prefix()?;
        let stamp = prefix.join(".installed");
        if !stamp.exists() {
            if prefix.exists() {
                fs::remove_dir_all(&prefix).with_context(|| format!("cannot remove {}", prefix.display()))?;
            }
            fill(&prefix)?;
            fs::write(stamp, "")?;
        }
        self.path()
    }

    /// Links one of the package's programs into [`bin`].
    fn link(&self, program: &str) -> Result<()> {
        fs::create_dir_all(bin()?)?;
        let link = bin()?.join(program);
        if link.is_symlink() {
            fs::remove_file(&link)?;
        }
        symlink(self.path()?.with_file_name(program), &link)
            .with_context(|| format!("cannot create {}", link.display()))
    }

    fn spec(&self) -> String {
        format!("{}={}", self.package, self.version)
    }

    fn prefix(&self) -> Result<PathBuf> {
        Ok(path::absolute(target())?.join(format!("tools/{}-{}", self.package, self.version)))
    }

    fn path(&self) -> Result<PathBuf> {
        Ok(self.prefix()?.join("bin").join(self.program))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_of_the_host_is_used_only_if_it_is_recent_enough() {
        let debian_kubectl = r#"Client Version: version.Info{Major:"1", Minor:"20", GitVersion:"v1.20.2"}"#;
        for (requirement, recent, old) in [
            (GO, "go version go1.26.0 linux/amd64", "go version go1.9.8 linux/amd64"),
            (KUBECTL, "Client Version: v1.32.4\nKustomize Version: v5.5.0", debian_kubectl),
            (NEXTEST, "cargo-nextest 0.9.143 (60fa45f63 2026-08-04)", "cargo-nextest 0.9.72"),
            (NODE, "v20.0.0\n", "v18.20.4\n"),
            (RCLONE, "rclone v1.65.0", "rclone v1.60.1-DEV\n- os/version: debian 12.5"),
        ] {
            assert!(requirement.accepts(recent), "{recent}");
            assert!(!requirement.accepts(old), "{old}");
            assert!(!requirement.accepts("unknown version"));
        }
    }
}
