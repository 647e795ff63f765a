//! Profile-guided optimization: builds an instrumented binary, runs benchmarks on it, and builds again with the profile.

use crate::architecture::Architecture;
use crate::artifacts::Profile;
use crate::bench::versus;
use crate::interpreters::Interpreters;
use crate::shell::{cargo, output, root, run, step, target, which};
use crate::{artifacts, prerequisites, progress};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Cryptography and compression that the training does not run. With counts of zero, their loops would be optimized
/// for size, so they are removed from the profile.
const UNTRAINED: &str =
    "blowfish|chacha20|lzma_rust2|miniz_oxide|poly1305|salsa20|scrypt|sha512|simd_adler32|zlib_rs";

/// Both builds need these flags, or the profile does not match the code.
const COMMON_FLAGS: [&str; 4] = [
    // Value profiles are written only when a process exits normally.
    "-Cllvm-args=-disable-vp",
    // This inlining precedes the profile, so it also enlarges code that never runs. The default is 75.
    "-Cllvm-args=-preinline-threshold=25",
    // With full RELRO, rustc calls other crates through the global offset table, which is slower and adds a relocation
    // for each function. These two flags give direct calls, and the linker still makes the table read-only.
    "-Crelro-level=partial",
    "-Clink-arg=-Wl,-z,now",
];

/// Returns the path of the optimized binary.
pub(crate) fn build(architecture: Architecture, interpreters: &Interpreters) -> Result<PathBuf> {
    ensure!(
        architecture == Architecture::HOST,
        "--pgo runs the binary, so it cannot cross-compile; build on an {} host, or omit --pgo",
        architecture.debian()
    );
    ensure!(
        prerequisites::is_root()?,
        "--pgo starts test clusters, which requires root; run it with sudo -E"
    );
    for name in ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
        ensure!(std::env::var_os(name).is_none(), "{name} would replace the flags of --pgo; unset it");
    }
    prerequisites::packages_to_bench()?;
    prerequisites::wasm_target()?;
    let profdata = llvm_profdata()?;
    artifacts::embedded()?;
    artifacts::precompile_with(cargo().args(["build", "--quiet", "--workspace"]))?;
    interpreters.precompile(architecture, &target().join("debug"))?;
    let compile = |flags: &[&str]| compile(flags, interpreters);

    // Profiles of another binary must not be merged in.
    let work = std::path::absolute(target().join("pgo"))?;
    if work.exists() {
        fs::remove_dir_all(&work).with_context(|| format!("cannot remove {}", work.display()))?;
    }
    let (raw, profile) = (work.join("raw"), work.join("orlop.profdata"));

    step("building orlop with instrumentation");
    // The benchmarks kill their servers, so the counters are mapped to a file.
    let instrumented = compile(&[
        &format!("-Cprofile-generate={}", raw.display()),
        "-Cllvm-args=-runtime-counter-relocation",
    ])?;
    train(&instrumented, &raw, &work.join("plugin-cache"))?;
    run(Command::new(profdata).args(["merge", "--no-function", UNTRAINED, "-o"]).args([&profile, &raw]))?;

    step("building orlop with the profile");
    compile(&[
        &format!("-Cprofile-use={}", profile.display()),
        // Only code that never ran is cold. The linker moves it to pages of its own, which then need not be resident.
        "-Cllvm-args=-profile-summary-cold-count=0",
        // Cold calls are inlined as rarely as at level "z". The default is 45.
        "-Cllvm-args=-inline-cold-callsite-threshold=5",
    ])
}

/// Builds the `dist` profile. With an explicit target, the flags do not apply to build scripts and macros.
fn compile(flags: &[&str], interpreters: &Interpreters) -> Result<PathBuf> {
    let triple = Architecture::HOST.target();
    let packages = [artifacts::release_packages()?, vec![format!("--target={triple}")]].concat();
    let flags = format!(
        "--config=target.{triple}.rustflags={}",
        serde_json::to_string(&[flags, &COMMON_FLAGS].concat())?
    );

    let mut command = cargo();
    command.arg("build").args(&packages).args(["--profile=dist", "--bin=orlop", &flags]);
    progress::follow("orlop", &packages, command.envs([interpreters.variable()]))?;
    Ok(target().join(triple).join("dist/orlop"))
}

/// Runs the workloads whose speed matters: the plugin compiler, containers, scheduling, Raft, controllers and ingress.
fn train(binary: &Path, raw: &Path, plugin_cache: &Path) -> Result<()> {
    artifacts::compile_plugins(binary, &artifacts::directory(), plugin_cache)?;
    step("running benchmarks to collect the profile (their results mean nothing)");
    let counters = raw.join("%m%c.profraw");

    // The load generators need no optimization, and share their dependencies with the tests.
    run(cargo().args(["build", "--quiet", "--workspace", "--bin=orlop-versus"]))?;
    run(versus::generator(Profile::Dev, plugin_cache)
        .args(["--only=orlop", "--workloads=distinct,spread,affinity,general", "--binary"])
        .arg(binary)
        .env("LLVM_PROFILE_FILE", &counters))?;

    run(cargo()
        .args(["test", "--quiet", "--workspace"])
        .args(["cluster", "machines", "size", "traffic"].map(|name| format!("--bench={name}")))
        .args(["--", "pods", "machines", "size", "traffic"])
        .envs([("ORLOP_NODES", "200"), ("ORLOP_PODS_PER_NODE", "30"), ("ORLOP_MINUTES", "1")])
        .env("ORLOP_KILLS", "3")
        .env("ORLOP_BIN", binary)
        .env("ORLOP_TEST_IMAGE", artifacts::image_file())
        .env("LLVM_PROFILE_FILE", &counters))
}

/// Finds or installs the `llvm-profdata` of rustc's LLVM version. Other versions may not read its profiles.
fn llvm_profdata() -> Result<PathBuf> {
    let rustc = |argument| output(Command::new("rustc").arg(argument).current_dir(root()));
    let version = rustc("-vV")?;
    let major = version.lines().find_map(|line| line.strip_prefix("LLVM version: ")?.split('.').next());
    let name = format!("llvm-profdata-{}", major.context("rustc does not report its LLVM version")?);
    if let Some(installed) = which(&name) {
        return Ok(installed);
    }
    let bundled = Path::new(rustc("--print=target-libdir")?.trim()).with_file_name("bin/llvm-profdata");
    if !bundled.is_file() {
        step("adding the Rust component llvm-tools");
        run(Command::new("rustup").args(["component", "add", "llvm-tools"]).current_dir(root()))
            .with_context(|| format!("--pgo needs rustup's llvm-tools, or {name} on the PATH"))?;
    }
    Ok(bundled)
}
