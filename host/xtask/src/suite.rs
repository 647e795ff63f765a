//! `test`, `verify` and `fix`.

use crate::artifacts::Profile;
use crate::lints::Alongside;
use crate::shell::{cargo, run, step, which};
use crate::{
    api_support, artifacts, bindings, book, dependencies, golang, lints, prerequisites, rego, scripts, tidy,
};
use anyhow::{Result, ensure};
use std::process::Command;
use std::thread;

/// Installs prerequisites, then runs all checks and the main test tier. With a `filter`, runs only the matching tests.
pub(crate) fn test(filter: &[String]) -> Result<()> {
    prepare()?;
    if filter.is_empty() {
        verify()?;
    }
    tests(filter, None)
}

/// Installs and builds what the tests of both tiers need.
pub(crate) fn prepare() -> Result<()> {
    ensure!(prerequisites::is_root()?, "{ROOT}");
    prerequisites::packages_to_test()?;
    prerequisites::wasm_target()?;
    artifacts::embedded()?;
    artifacts::for_tests()
}

/// Like [`test`] without a filter, for a host that builds the workspace only once.
pub(crate) fn test_once() -> Result<()> {
    ensure!(prerequisites::is_root()?, "{ROOT}");
    prerequisites::packages_to_test()?;
    prerequisites::wasm_target()?;
    let lints = Alongside::new()?;
    // The static checks use one CPU or wait for downloads, so the plugins are built meanwhile.
    artifacts::embedded_beside(|| {
        static_checks()?;
        step("building the libraries, with their lints");
        run(lints.tell(cargo().args(["build", "--workspace", "--lib"])))
    })?;
    rego::lint()?;
    artifacts::precompile_with(lints.tell(cargo().args(["build", "--workspace"])))?;
    step("building the binary and the tests, with their lints");
    run(lints.tell(cargo().args(["build", "--workspace", "--all-targets"])))?;
    tests(&[], Some(&lints))
}

const ROOT: &str = "the tests create containers and networks, which requires root; run them with sudo -E";

/// Returns the test runner, with the paths of the artifacts. Plain `cargo test` ignores `profile`.
pub(crate) fn runner(profile: &str, threads: usize) -> Command {
    let mut command = cargo();
    if which("cargo-nextest").is_some() {
        command
            .args(["nextest", "run", "--profile", profile])
            .env("NEXTEST_TEST_THREADS", threads.to_string());
    } else {
        command.arg("test").env("RUST_TEST_THREADS", threads.to_string());
    }
    // With the features of the whole workspace, no dependency is compiled twice.
    command.args(["--workspace", "--no-fail-fast"]);
    // CI sets this for the compiler, but the binary under test would read it too.
    command.env_remove("MALLOC_CONF");
    command.env("ORLOP_BIN", artifacts::binary(Profile::Dev));
    command.env("ORLOP_SHIM", artifacts::directory().join("orlop-shim"));
    command.env("ORLOP_PLUGINS", artifacts::directory().join("plugins"));
    command.env("ORLOP_TEST_IMAGE", artifacts::image_file());
    command
}

pub(crate) fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn tests(filter: &[String], lints: Option<&Alongside>) -> Result<()> {
    step("running the tests");
    // Most tests spend half of their time waiting for a server or a node.
    let mut command = runner("default", processors() + processors().div_ceil(2).min(4));
    // This includes the unit tests. `--lib` would also build them for the crates that set `test = false`.
    command.args(["--exclude=orlop-acceptance", "--tests"]);
    if let Some(lints) = lints {
        lints.tell(&mut command);
    }
    if !filter.is_empty() && which("cargo-nextest").is_some() {
        command.arg("--ignore-default-filter");
    }
    command.args(filter);
    run(&mut command)?;
    if !filter.is_empty() {
        return Ok(());
    }
    step("running the examples in the documentation");
    let mut command = cargo();
    // Only the SDK has doc tests. Selecting the binary and its tests too keeps the dependencies' features the same.
    command.args(["test", "--doc", "-p", "orlop-sdk", "-p", "orlop", "-p", "orlop-tests"]);
    if let Some(lints) = lints {
        lints.tell(&mut command);
    }
    run(&mut command)
}

/// Checks formatting, lints and the workspace rules, without changing anything.
pub(crate) fn verify() -> Result<()> {
    static_checks()?;
    lints::check()?;
    prerequisites::wasm_target()?;
    rego::lint()?;
    api_support::check()
}

/// Runs the checks that need no compiler.
fn static_checks() -> Result<()> {
    step("checking the formatting");
    run(cargo().args(["fmt", "--all", "--check"]))?;
    run(rego::formatter().arg("--check"))?;
    step("checking the workspace rules");
    tidy::check()?;
    bindings::check()?;
    book::check()?;
    dependencies::check()?;
    golang::check()?;
    scripts::check()
}

/// Formats the code, and applies clippy's automatic fixes.
pub(crate) fn fix() -> Result<()> {
    run(cargo().args(["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty"]))?;
    run(&mut rego::formatter())?;
    run(cargo().args(["fmt", "--all"]))?;
    golang::fix()?;
    scripts::fix()
}
