//! The artifacts under `target/orlop/` that the `orlop` binary embeds and the tests use.
//!
//! - `plugins/<name>.wasm`: the built-in plugins, one core module each
//! - `embedded/<name>.zst`: the same, compressed for the binary with `embedded/dictionary`
//! - `precompiled`: their native code, and `<target>/precompiled` for another architecture
//! - `rego.wasm`, `rego.zst`: the interpreter of Rego plugins, plain and compressed
//! - `orlop-shim`: the per-pod shim, and `<target>/orlop-shim` for another architecture
//! - `busybox.tar`: a small OCI image, built from Debian's busybox-static

use crate::architecture::Architecture;
use crate::progress;
use crate::shell::{cargo, root, run, step, target, which};
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use zstd::bulk::{Compressor, Decompressor};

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
    /// For users and benchmarks.
    Release,
    /// For tests: compiles in less than half the time, and has overflow checks.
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

/// Builds the artifacts while `libraries` runs cargo in parallel. All plugins wait for a few large dependencies, which
/// would otherwise leave a CPU idle for minutes.
pub(crate) fn embedded_beside(libraries: impl FnOnce() -> Result<()>) -> Result<()> {
    thread::scope(|scope| {
        let embedded = scope.spawn(embedded_files);
        let libraries = libraries();
        embedded.join().unwrap_or_else(|_| bail!("the plugin build panicked")).and(libraries)
    })?;
    test_image()
}

/// Builds the artifacts that the binary embeds, and the test image.
pub(crate) fn embedded() -> Result<()> {
    embedded_files()?;
    test_image()
}

/// Builds the artifacts that the binary embeds.
pub(crate) fn embedded_files() -> Result<()> {
    guests()?;
    crate::rego::build()?;

    // While an input of its build script is missing, cargo rebuilds the binary every time.
    fs::File::options().create(true).append(true).open(precompiled_file(Architecture::HOST))?;

    shim(Architecture::HOST)
}

/// Builds the release binary and the artifacts that it embeds.
pub(crate) fn release() -> Result<()> {
    release_for(Architecture::HOST).map(drop)
}

/// Like [`release`], but does not optimize the crates in `.cargo/quick.toml`.
pub(crate) fn quick_release() -> Result<()> {
    build_release(Architecture::HOST, vec!["--config=.cargo/quick.toml".into()]).map(drop)
}

/// Like [`release`], for any architecture. Returns the path of the binary.
pub(crate) fn release_for(architecture: Architecture) -> Result<PathBuf> {
    build_release(architecture, Vec::new())
}

fn build_release(architecture: Architecture, cargo_args: Vec<String>) -> Result<PathBuf> {
    step("building orlop (release)");
    let packages = [release_packages()?, architecture.cargo_args(), cargo_args].concat();
    embedded_beside(|| progress::build("orlop", &packages, &["--release", "--lib"]))?;
    if architecture != Architecture::HOST {
        shim(architecture)?;
    }

    let output = target().join(architecture.cross_target().unwrap_or_default()).join("release");
    progress::build("orlop", &packages, &["--release", "--bin", PRECOMPILER])?;
    precompile(architecture, &output)?;

    step("linking orlop");
    progress::build("orlop", &packages, &["--release", "--bin", "orlop"])?;
    Ok(output.join("orlop"))
}

/// Compiles the built-in plugins to native code with a development build of the compiler; needs [`embedded_files`].
/// `build` is a `cargo build` command with the packages and settings of the surrounding build, to share its libraries.
pub(crate) fn precompile_with(build: &mut Command) -> Result<()> {
    run(build.args(["--bin", PRECOMPILER]))?;
    precompile(Architecture::HOST, &target().join("debug"))
}

/// Runs the compiler in the directory `binaries`, under emulation if it is for another architecture.
fn precompile(architecture: Architecture, binaries: &Path) -> Result<()> {
    step("compiling the plugins to native code");
    let mut command = architecture.command(&binaries.join(PRECOMPILER));
    command.arg(precompiled_file(architecture));
    for entry in fs::read_dir(directory().join("plugins"))? {
        command.arg(entry?.path());
    }
    run(&mut command)
}

fn precompiled_file(architecture: Architecture) -> PathBuf {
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

/// Builds the built-in plugins.
fn guests() -> Result<()> {
    step("building the plugins (WebAssembly)");
    let (plain, compressed) = (directory().join("plugins"), directory().join("embedded"));
    fs::create_dir_all(&plain)?;
    fs::create_dir_all(&compressed)?;
    let dictionary = compressed.join("dictionary");
    let (mut current, mut modules) = (BTreeSet::from([dictionary.clone()]), Vec::new());
    for (name, from) in crate::modules::build()? {
        let files = [plain.join(format!("{name}.wasm")), compressed.join(format!("{name}.zst"))];
        copy_if_changed(&from, &files[0])?;
        modules.push((files[1].clone(), fs::read(&from)?));
        current.extend(files);
    }
    compress(&modules, &dictionary)?;
    // A plugin that was deleted from the tree must not stay in the binary.
    for entry in fs::read_dir(&plain)?.chain(fs::read_dir(&compressed)?) {
        let file = entry?.path();
        if !current.contains(&file) {
            fs::remove_file(file)?;
        }
    }
    Ok(())
}

/// Compresses each module to its file. A dictionary of the code that they share halves the total size.
fn compress(modules: &[(PathBuf, Vec<u8>)], dictionary_file: &Path) -> Result<()> {
    // Checking takes a hundredth of the time of compressing.
    let mut old = Decompressor::with_dictionary(&fs::read(dictionary_file).unwrap_or_default())?;
    let is_current = |(file, module): &(PathBuf, Vec<u8>)| {
        fs::read(file).and_then(|frame| old.decompress(&frame, module.len())).is_ok_and(|old| old == *module)
    };
    if dictionary_file.is_file() && modules.iter().all(is_current) {
        return Ok(());
    }
    // zstd trains on the first three quarters of the samples, so those must come from all modules.
    let samples = modules.iter().flat_map(|(_, module)| module.chunks(64 << 10));
    let samples: Vec<_> = (0..4).flat_map(|first| samples.clone().skip(first).step_by(4)).collect();
    let dictionary = zstd::dict::from_samples(&samples, 768 << 10)?;
    let mut compressor = Compressor::with_dictionary(19, &dictionary)?;
    for (file, module) in modules {
        write_if_changed(file, &compressor.compress(module)?)?;
    }
    write_if_changed(dictionary_file, &dictionary)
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

/// The cache of compiled plugins that the tests share.
pub(crate) fn plugin_cache() -> PathBuf {
    directory().join("plugin-cache")
}

/// Compiles the built-in plugins among a build's `artifacts` into `cache`.
pub(crate) fn compile_plugins(binary: &Path, artifacts: &Path, cache: &Path) -> Result<()> {
    step("compiling the plugins to native code");
    for entry in fs::read_dir(artifacts.join("plugins"))? {
        run(Command::new(binary).arg("compile-plugin").arg(cache).stdin(fs::File::open(entry?.path())?))?;
    }
    Ok(())
}
