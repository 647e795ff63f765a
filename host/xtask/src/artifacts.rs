//! The artifacts under `target/orlop/` that the `orlop` binary embeds and the tests use.
//!
//! - `plugins`, `code`, `embedded`: [the built-in plugins](crate::modules)
//! - `precompiled`: their native code, and `<target>/precompiled` for another architecture
//! - `rego.wasm`, `rego.zst`: the interpreter of Rego plugins, plain and compressed
//! - `interpreters`: [those of Python and JavaScript](crate::interpreters), for packages
//! - `orlop-shim`: the per-pod shim, and `<target>/orlop-shim` for another architecture
//! - `busybox.tar`: a small OCI image, built from Debian's busybox-static

use crate::architecture::Architecture;
use crate::interpreters::Interpreters;
use crate::lints::cargo_with_clippy;
use crate::shell::{cargo, root, run, step, target, which};
use crate::{modules, progress};
use anyhow::{Context, Result, bail};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

const PRECOMPILER: &str = "orlop-precompile";

/// The directory of all artifacts.
pub(crate) fn directory() -> PathBuf {
    target().join("orlop")
}

/// The image for examples and tests.
pub(crate) fn image_file() -> PathBuf {
    directory().join("busybox.tar")
}

/// How `orlop` is compiled.
#[derive(Clone, Copy)]
pub(crate) enum Profile {
    /// For production and benchmarks.
    Release,
    /// For tests and a first look: compiles in a fraction of the time, and has overflow checks.
    Dev,
}

/// The path of the built binary.
pub(crate) fn binary(profile: Profile) -> PathBuf {
    target().join(match profile {
        Profile::Release => "release/orlop",
        Profile::Dev => "debug/orlop",
    })
}

/// A release build of an example called `name`.
pub(crate) fn example(name: &str) -> PathBuf {
    target().join("release/examples").join(name)
}

/// Builds the artifacts that the binary embeds, and the test image.
pub(crate) fn embedded() -> Result<()> {
    embedded_files()?;
    test_image()
}

/// Builds the artifacts that the binary embeds.
pub(crate) fn embedded_files() -> Result<()> {
    modules::build()?;
    crate::rego::build()?;

    // While an input of its build script is missing, cargo rebuilds the binary every time.
    fs::File::options().create(true).append(true).open(precompiled_file(Architecture::HOST))?;

    shim(Architecture::HOST)
}

/// Builds the binary, the artifacts that it embeds, and the test image.
pub(crate) fn build(profile: Profile) -> Result<()> {
    match profile {
        Profile::Release => release_for(Architecture::HOST, None).map(drop),
        Profile::Dev => {
            prepare_dev(|| Ok(()))?;

            step("building orlop");
            dev_build("orlop", "orlop")
        }
    }
}

/// Builds everything that the development binary embeds, and the test image. `work` runs while the plugins are built.
pub(crate) fn prepare_dev(work: impl FnOnce() -> Result<()>) -> Result<()> {
    embedded_beside(|| {
        work()?;

        step("building the plugins and the WebAssembly compiler");
        dev_build("orlop-plugin", PRECOMPILER)
    })?;
    precompile(Architecture::HOST, &target().join("debug"))
}

/// Builds an executable of `package` with the tests' compiler and features, so that they compile nothing again.
fn dev_build(package: &str, executable: &str) -> Result<()> {
    let mut command = cargo_with_clippy(&["build", "--workspace", "--bin", executable])?;
    progress::follow(executable, &[format!("--package={package}")], &mut command)
}

/// Builds a development binary with the interpreters of a package, and returns its path. Needs [`prepare_dev`].
pub(crate) fn dev_with_interpreters() -> Result<PathBuf> {
    let interpreters = Interpreters::build()?;
    interpreters.precompile(Architecture::HOST, &target().join("debug"))?;

    step("building orlop with the interpreters");
    run(cargo_with_clippy(&["build", "--workspace", "--bin", "orlop"])?.envs([interpreters.variable()]))?;
    let packaged = directory().join("packaged");
    copy_if_changed(&binary(Profile::Dev), &packaged)?;

    // Other tests must get the binary without them.
    dev_build("orlop", "orlop")?;
    Ok(packaged)
}

/// Builds the release binary for an architecture, and returns its path.
pub(crate) fn release_for(
    architecture: Architecture,
    interpreters: Option<&Interpreters>,
) -> Result<PathBuf> {
    let packages = [release_packages()?, architecture.cargo_args()].concat();
    let release_build = |package: &str, executable: &str| {
        let mut command = cargo();
        command.args(["build", "--release", "--bin", executable]).args(&packages);
        command.envs(interpreters.map(Interpreters::variable));
        progress::follow(executable, &[format!("--package={package}")], &mut command)
    };

    step("building the plugins and the WebAssembly compiler");
    embedded_beside(|| release_build("orlop-plugin", PRECOMPILER))?;
    if architecture != Architecture::HOST {
        shim(architecture)?;
    }

    let output = target().join(architecture.cross_target().unwrap_or_default()).join("release");
    precompile(architecture, &output)?;
    if let Some(interpreters) = interpreters {
        interpreters.precompile(architecture, &output)?;
    }

    step("building orlop (release)");
    release_build("orlop", "orlop")?;
    Ok(output.join("orlop"))
}

/// Builds the artifacts while `work` runs. Both have long stretches that use only one CPU.
fn embedded_beside(work: impl FnOnce() -> Result<()>) -> Result<()> {
    thread::scope(|scope| {
        let embedded = scope.spawn(embedded_files);
        let worked = work();
        embedded.join().unwrap_or_else(|_| bail!("the plugin build panicked")).and(worked)
    })?;
    test_image()
}

/// Compiles the built-in plugins to native code with a development build of the compiler; needs [`embedded_files`].
/// `build` is a `cargo build` command with the packages and settings of the surrounding build, to share its libraries.
pub(crate) fn precompile_with(build: &mut Command) -> Result<()> {
    run(build.args(["--bin", PRECOMPILER]))?;
    precompile(Architecture::HOST, &target().join("debug"))
}

fn precompile(architecture: Architecture, binaries: &Path) -> Result<()> {
    step("compiling the plugins to native code");
    run(&mut precompiler(architecture, binaries, &precompiled_file(architecture))?)
}

/// Returns the command that compiles the built-in plugins, and any further arguments, into `archive`. It runs the
/// compiler in the directory `binaries`, under emulation if that is for another architecture.
pub(crate) fn precompiler(architecture: Architecture, binaries: &Path, archive: &Path) -> Result<Command> {
    let mut command = architecture.command(&binaries.join(PRECOMPILER));
    command.arg(archive);
    for entry in fs::read_dir(directory().join(modules::CODE))? {
        command.arg(entry?.path());
    }
    Ok(command)
}

pub(crate) fn precompiled_file(architecture: Architecture) -> PathBuf {
    shim_file(architecture).with_file_name("precompiled")
}

/// The cargo arguments that select the binary and its libraries. Builds of the same packages resolve the same features.
pub(crate) fn release_packages() -> Result<Vec<String>> {
    let metadata = crate::shell::output(cargo().args(["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let of_binary = |package: &serde_json::Value| {
        let (name, manifest) = (package["name"].as_str()?, Path::new(package["manifest_path"].as_str()?));
        let is_native = ["host", "runtime"].iter().any(|top| manifest.starts_with(root().join(top)));
        (is_native && !["orlop-xtask", "orlop-shim"].contains(&name)).then(|| format!("--package={name}"))
    };
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    Ok(packages.iter().filter_map(of_binary).collect())
}

/// Builds the per-pod shim.
fn shim(architecture: Architecture) -> Result<()> {
    step("building the shim");
    run(cargo()
        .args(["build", "--quiet", "--profile", "shim", "-p", "orlop-shim"])
        .args(architecture.cargo_args()))?;
    let below = architecture.cross_target().unwrap_or_default();
    fs::create_dir_all(directory().join(&below))?;
    copy_if_changed(&target().join(below).join("shim/orlop-shim"), &shim_file(architecture))
}

pub(crate) fn shim_file(architecture: Architecture) -> PathBuf {
    directory().join(architecture.cross_target().unwrap_or_default()).join("orlop-shim")
}

/// Builds the image for examples and tests.
pub(crate) fn test_image() -> Result<()> {
    let busybox = which("busybox").context("busybox is missing: install Debian's package busybox-static")?;
    fs::create_dir_all(directory())?;
    let bytes = crate::image::busybox(&busybox)?;
    write_if_changed(&image_file(), &bytes)
}

fn copy_if_changed(from: &Path, to: &Path) -> Result<()> {
    let bytes = fs::read(from).with_context(|| format!("cannot read {}", from.display()))?;
    write_if_changed(to, &bytes)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    Ok(())
}

/// Keeps the modification time of an unchanged file, so that cargo does not rebuild the crate that embeds it.
pub(crate) fn write_if_changed(to: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(to).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    let fresh = to.with_extension("new");
    fs::write(&fresh, bytes).with_context(|| format!("cannot write {}", fresh.display()))?;
    fs::rename(&fresh, to).with_context(|| format!("cannot write {}", to.display()))
}

/// Like [`write_if_changed`], with zstd. Checking the file takes a hundredth of the time of compressing.
pub(crate) fn write_compressed(to: &Path, bytes: &[u8]) -> Result<()> {
    if fs::File::open(to).and_then(zstd::decode_all).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    write_if_changed(to, &zstd::bulk::compress(bytes, 19)?)
}

/// The cache of compiled plugins that the tests share.
pub(crate) fn plugin_cache() -> PathBuf {
    directory().join("plugin-cache")
}

/// Compiles the built-in plugins among a build's `artifacts` into `cache`.
pub(crate) fn compile_plugins(binary: &Path, artifacts: &Path, cache: &Path) -> Result<()> {
    step("compiling the plugins to native code");
    for entry in fs::read_dir(artifacts.join(modules::CODE))? {
        run(Command::new(binary).arg("compile-plugin").arg(cache).stdin(fs::File::open(entry?.path())?))?;
    }
    Ok(())
}
