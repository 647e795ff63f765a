//! Embeds the built-in plugins, their native code, the interpreters and the pod shim that `cargo xtask` built, and
//! records the commit.
//!
//! A release build that does not go through `cargo xtask`, such as `cargo install`, builds them here. Any other build
//! omits them if they are missing, and the binary reports that when a server is started.

use std::collections::BTreeMap;
use std::env;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The variable with which `cargo xtask package` passes the directory of the other interpreters. See
/// `host/xtask/src/interpreters.rs` for its files.
const PACKAGED: &str = "ORLOP_INTERPRETERS";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-env-changed=CARGO_TARGET_DIR");
    let manifest = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?);
    origin(&fs::canonicalize(manifest.join("../.."))?);
    if env::var("PROFILE")? == "release" && links_with_lld() {
        // Generic functions often compile to identical code.
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
        // Separates hot from cold code, so that fewer pages are resident.
        println!("cargo::rustc-link-arg-bins=-Wl,-z,keep-text-section-prefix");
    }
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| manifest.join("../../target"), PathBuf::from);
    println!("cargo::rerun-if-env-changed=ORLOP_XTASK");
    let is_alone = env::var("PROFILE")? == "release" && env::var_os("ORLOP_XTASK").is_none();
    let artifacts = if is_alone { build(&manifest.join("../.."))? } else { target }.join("orlop");
    let plugins_dir = artifacts.join("embedded");
    let cross_target = env::var("TARGET").ok().filter(|target| env::var("HOST").as_ref() != Ok(target));
    let native = artifacts.join(cross_target.as_deref().unwrap_or_default());
    let shim = native.join("orlop-shim");
    let mut precompiled = native.join("precompiled");

    let mut interpreters = vec![("Rego", artifacts.join("rego.zst"))];
    println!("cargo::rerun-if-env-changed={PACKAGED}");
    if let Some(directory) = env::var_os(PACKAGED).map(PathBuf::from) {
        interpreters.push(("JavaScript", directory.join("javascript.zst")));
        interpreters.push(("Python", directory.join("python.zst")));
        precompiled = directory.join(cross_target.unwrap_or_default()).join("precompiled");
        literal(&precompiled).map_err(|error| format!("{PACKAGED}: {}: {error}", precompiled.display()))?;
    }

    if !is_alone {
        for (_, file) in &interpreters {
            println!("cargo::rerun-if-changed={}", file.display());
        }
        println!("cargo::rerun-if-changed={}", plugins_dir.display());
        println!("cargo::rerun-if-changed={}", shim.display());
        println!("cargo::rerun-if-changed={}", precompiled.display());
    }

    let Table { bundles, plugins } = Table::read(&plugins_dir)?;
    if plugins.is_empty() || !shim.is_file() {
        println!(
            "cargo::warning=no built-in plugins to embed: run `cargo xtask plugins` for a binary that can serve"
        );
    }

    let mut out = bundles;
    writeln!(
        out,
        "pub(crate) static PLUGINS: Builtins = &[{}];",
        Vec::from_iter(plugins.into_values()).concat()
    )?;
    for (name, file) in [("SHIM", shim), ("PRECOMPILED", precompiled)] {
        let bytes =
            if file.is_file() { format!("include_bytes!({})", literal(&file)?) } else { "&[]".into() };
        writeln!(out, "pub(crate) static {name}: &[u8] = {bytes};")?;
    }
    out.push_str(&interpreter_table(&interpreters)?);
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("embedded.rs"), out)?;
    Ok(())
}

/// Returns `INTERPRETERS` as Rust source. Each entry is a variant of `Language` and a file, which may be missing.
fn interpreter_table(interpreters: &[(&str, PathBuf)]) -> Result<String, std::io::Error> {
    const MODULE: &str = "orlop_plugin_set::interpreter";

    let mut elements = Vec::new();
    for (language, file) in interpreters.iter().filter(|(_, file)| file.is_file()) {
        let module = format!("EmbeddedModule::Compressed(include_bytes!({}))", literal(file)?);
        elements
            .push(format!("{MODULE}::EmbeddedInterpreter::new({MODULE}::Language::{language}, {module})"));
    }

    let length = elements.len();
    Ok(format!(
        "static INTERPRETERS: [{MODULE}::EmbeddedInterpreter; {length}] = [{}];\n",
        elements.join(", ")
    ))
}

/// The built-in plugins as Rust source.
#[derive(Default)]
struct Table {
    /// A static for each bundle.
    bundles: String,
    /// The elements of `PLUGINS`, by name.
    plugins: BTreeMap<String, String>,
}

impl Table {
    /// See `host/xtask/src/modules.rs` for the files in `directory`.
    fn read(directory: &Path) -> Result<Self, Box<dyn std::error::Error>> {
        let mut table = Self::default();
        for (number, code) in files(directory, "zst").iter().enumerate() {
            let frame = format!("include_bytes!({})", literal(code)?);
            let members = files(&code.with_extension(""), "sections");
            if members.is_empty() {
                table.add(code, &format!("Compressed({frame})"));
                continue;
            }

            let bundle = format!("BUNDLE_{number}");
            writeln!(
                table.bundles,
                "static {bundle}: orlop_plugin::Bundle = orlop_plugin::Bundle::new({frame});"
            )?;
            for member in &members {
                let fields = format!("bundle: &{bundle}, sections: include_bytes!({})", literal(member)?);
                table.add(member, &format!("Bundled(orlop_plugin::BundledModule {{ {fields} }})"));
            }
        }
        Ok(table)
    }

    fn add(&mut self, file: &Path, variant: &str) {
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let element = format!("({name:?}, EmbeddedModule::{variant}),\n");
        self.plugins.insert(name, element);
    }
}

/// Returns the sorted files with an extension. A missing directory has none.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|found| found == extension));
    files.sort();
    files
}

/// Whether rustc links with the LLD that it includes, as rustup's toolchains do for x86-64.
fn links_with_lld() -> bool {
    const TARGET: &str = "x86_64-unknown-linux-gnu";
    /// The flags of `cargo xtask package --pgo`, none of which selects a linker.
    const KNOWN_FLAGS: [&str; 4] = ["-Cprofile-", "-Cllvm-args", "-Crelro-level", "-Clink-arg=-Wl,-z,"];
    let is_default = env::var("TARGET").is_ok_and(|target| target == TARGET)
        && env::var_os("RUSTC_LINKER").is_none()
        && env::var("CARGO_ENCODED_RUSTFLAGS")
            .unwrap_or_default()
            .split('\x1f')
            .all(|flag| flag.is_empty() || KNOWN_FLAGS.iter().any(|known| flag.starts_with(known)));
    let sysroot =
        env::var_os("RUSTC").and_then(|rustc| Command::new(rustc).arg("--print=sysroot").output().ok());
    is_default
        && sysroot.is_some_and(|out| {
            let sysroot = String::from_utf8_lossy(&out.stdout);
            Path::new(sysroot.trim()).join("lib/rustlib").join(TARGET).join("bin/gcc-ld/ld.lld").is_file()
        })
}

/// Builds the embedded artifacts and returns their target directory. It is separate because the outer cargo has locked
/// its own. The plugins are not precompiled, because that would build the WebAssembly compiler a second time.
fn build(repository: &Path) -> Result<PathBuf, Box<dyn std::error::Error>> {
    for sources in ["Cargo.lock", "host", "plugins", "runtime"] {
        println!("cargo::rerun-if-changed={}", repository.join(sources).display());
    }
    let target = PathBuf::from(env::var("OUT_DIR")?).join("target");
    let mut cargo = Command::new(env::var("CARGO")?);
    cargo.args(["xtask", "plugins", "--no-image"]).current_dir(repository).env("CARGO_TARGET_DIR", &target);
    // These variables are meant for the host build, and would override the flags for plugins.
    for name in ["CARGO_ENCODED_RUSTFLAGS", "RUSTC_WORKSPACE_WRAPPER"] {
        cargo.env_remove(name);
    }
    if cargo.status()?.success() { Ok(target) } else { Err("the built-in plugins could not be built".into()) }
}

/// Sets `ORLOP_GIT_COMMIT`, `ORLOP_GIT_TREE_STATE` and `ORLOP_BUILD_TIME` (Unix seconds) for the compiler. The time is
/// the commit's, so builds are reproducible. A build without the repository may set the first two and
/// `SOURCE_DATE_EPOCH`. Unknown values are empty.
fn origin(repository: &Path) {
    let given = |name: &str| {
        println!("cargo::rerun-if-env-changed={name}");
        env::var(name).ok().filter(|value| !value.is_empty())
    };
    let git = |args: &[&str]| {
        let out = Command::new("git").arg("-C").arg(repository).args(args).output().ok()?;
        out.status.success().then(|| String::from_utf8_lossy(&out.stdout).trim().to_owned())
    };
    // Sources unpacked inside another project's repository must not report its commit.
    let ours = git(&["rev-parse", "--show-toplevel"]).is_some_and(|top| Path::new(&top) == repository);
    let git = |args: &[&str]| if ours { git(args) } else { None };
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).map(|log| repository.join(log))
        && log.is_file()
    {
        println!("cargo::rerun-if-changed={}", log.display());
    }
    let release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let state = given("ORLOP_GIT_TREE_STATE").or_else(|| {
        // Development builds do not rerun this script after each edit, so their tree state is unknown.
        let changed = release.then(|| git(&["status", "--porcelain", "--untracked-files=no"])).flatten()?;
        for sources in ["Cargo.lock", "host", "runtime", "policies", "wit"] {
            println!("cargo::rerun-if-changed={}", repository.join(sources).display());
        }
        Some(if changed.is_empty() { "clean" } else { "dirty" }.to_owned())
    });
    let commit = given("ORLOP_GIT_COMMIT").or_else(|| git(&["rev-parse", "HEAD"]));
    let time = given("SOURCE_DATE_EPOCH").or_else(|| git(&["show", "-s", "--format=%ct", "HEAD"]));
    for (name, value) in
        [("ORLOP_GIT_COMMIT", commit), ("ORLOP_GIT_TREE_STATE", state), ("ORLOP_BUILD_TIME", time)]
    {
        println!("cargo::rustc-env={name}={}", value.unwrap_or_default());
    }
}

fn literal(path: &Path) -> Result<String, std::io::Error> {
    Ok(format!("{:?}", fs::canonicalize(path)?.to_string_lossy()))
}
