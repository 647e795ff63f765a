//! A plugin author's environment and projects.
//!
//! All tests share `target/author`, so the Rust SDK, Go's standard library and each interpreter are compiled once.

mod dev_loop;

pub use dev_loop::DevLoop;

use crate::install::cached;
use crate::{binary, repository, succeed};
use anyhow::{Context, Result, ensure};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};
use tempfile::TempDir;

/// Gives a command the binary under test as `orlop`, the repository's SDK, and the shared caches.
pub fn configure(command: &mut Command) -> Result<&mut Command> {
    let root = repository().canonicalize()?;
    let shared = root.join("target/author");
    let binary = binary()?.canonicalize()?;
    let bin = binary.parent().context("the binary has no directory")?;

    command.env("PATH", format!("{}:{}", bin.display(), env::var("PATH")?));
    command.env("ORLOP_SDK", root.join("plugins/sdk"));
    // It has the settings of pip and npm, and cargo's registry with everything that the SDK needs.
    command.env("HOME", env::var_os("HOME").unwrap_or_default());

    // Interpreters, their native code and Go's packages. The clusters' cache is too busy: it would evict them.
    command.env("XDG_CACHE_HOME", shared.join("cache"));
    command.env("CARGO_TARGET_DIR", shared).env("CARGO_NET_OFFLINE", "true").env("CARGO_TERM_COLOR", "never");

    // These only save compile time.
    command.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1").env("CARGO_PROFILE_RELEASE_LTO", "off");
    Ok(command.env("CARGO_PROFILE_DEV_DEBUG", "none").env("GOGC", "400"))
}

/// The native code that `orlop plugin build` has compiled. A cluster that uses it need not compile an interpreter.
pub fn plugin_cache() -> Result<PathBuf> {
    Ok(repository().canonicalize()?.join("target/author/cache/orlop/plugins"))
}

/// A plugin project in a temporary directory.
pub struct Project {
    directory: PathBuf,
    _parent: TempDir,
}

impl Project {
    /// Runs `orlop plugin new`, and installs the project's npm packages if it has any.
    pub fn new(name: &str, kind: &str, language: &str) -> Result<Self> {
        Self::create(name, &["--kind", kind, "--lang", language])
    }

    /// Like [`Self::new`], for a copy of an example.
    pub fn example(name: &str) -> Result<Self> {
        Self::create(name, &["--example", name])
    }

    fn create(name: &str, flags: &[&str]) -> Result<Self> {
        let parent = tempfile::tempdir()?;
        let mut new = Command::new("orlop");
        new.args(["plugin", "new", name]).args(flags).current_dir(&parent);
        succeed(configure(&mut new)?)?;

        let project = Self { directory: parent.path().join(name), _parent: parent };
        if project.path("package.json").exists() {
            symlink(node_modules(project.dir())?, project.path("node_modules"))?;
        }
        Ok(project)
    }

    pub fn dir(&self) -> &Path {
        &self.directory
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.join(file)
    }

    /// A command that runs in the project's directory.
    pub fn command(&self, program: &str) -> Result<Command> {
        let mut command = Command::new(program);
        configure(&mut command)?.current_dir(self.dir()).stdin(Stdio::null());
        Ok(command)
    }

    /// Runs `orlop plugin ARGS`, which must succeed, and returns its standard output.
    pub fn plugin(&self, args: &[&str]) -> Result<String> {
        succeed(self.command("orlop")?.arg("plugin").args(args))
    }
}

/// Replaces text in a file. As with an editor, a watcher never sees a part of the change.
pub fn edit(file: &Path, from: &str, to: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    ensure!(text.contains(from), "{} lacks `{from}`:\n{text}", file.display());

    let hidden = file.with_file_name(".edited");
    fs::write(&hidden, text.replace(from, to))?;
    Ok(fs::rename(hidden, file)?)
}

/// Runs `npm install` once for each set of dependencies, and returns the resulting directory.
pub fn node_modules(project: &Path) -> Result<PathBuf> {
    let package = fs::read_to_string(project.join("package.json"))?;
    let parsed: serde_json::Value = serde_json::from_str(&package)?;
    let mut hasher = DefaultHasher::new();
    format!("{} {}", parsed["dependencies"], parsed["devDependencies"]).hash(&mut hasher);

    let directory = cached(&format!("npm-{:016x}", hasher.finish()), |directory| {
        fs::write(directory.join("package.json"), &package)?;
        succeed(Command::new("npm").args(["install", "--no-audit", "--no-fund"]).current_dir(directory))
            .map(drop)
    })?;
    Ok(directory.join("node_modules"))
}
