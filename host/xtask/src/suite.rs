//! `test`, `verify` and `fix`.

use crate::artifacts::Profile;
use crate::lints::cargo_with_clippy;
use crate::shell::{cargo, run, step};
use crate::{
    api_support, artifacts, bindings, book, dependencies, golang, lints, prerequisites, rego, scripts, tidy,
};
use anyhow::{Result, bail};
use std::process::Command;
use std::thread;

/// Builds the binary and the tests of the main tier.
const BUILD_TESTS: &[&str] =
    &["build", "--workspace", "--exclude=orlop-acceptance", "--bin=orlop", "--tests"];
/// Selects every target. `--all-targets` would add test executables for the libraries that have no unit tests.
const BUILD_ALL: &[&str] = &["build", "--workspace", "--lib", "--bins", "--tests", "--examples", "--bench=*"];

/// Installs prerequisites, then runs all checks and the main test tier. With a `filter`, runs only the matching tests.
pub(crate) fn test(filter: &[String]) -> Result<()> {
    if !filter.is_empty() {
        prepare()?;
        return tests(filter);
    }

    prepare_beside(static_checks)?;
    step("building orlop and the tests");
    run(&mut cargo_with_clippy(BUILD_TESTS)?)?;

    // A warning does not hide the results of the tests.
    let tested = tests(&[]).and_then(|()| doc_tests());
    match (tested, check_lints()) {
        (Err(tests), Err(lints)) => bail!("{tests:#}\n\n{lints:#}"),
        (tested, linted) => tested.and(linted),
    }
}

/// Like [`test`] without a filter, and never incremental.
pub(crate) fn test_once() -> Result<()> {
    run(Command::new(std::env::current_exe()?).arg("test").env("CARGO_INCREMENTAL", "0"))
}

/// Installs and builds what the tests of both tiers need.
pub(crate) fn prepare() -> Result<()> {
    prepare_beside(|| Ok(()))?;

    step("building orlop");
    run(&mut cargo_with_clippy(&["build", "--workspace", "--bin", "orlop"])?)
}

/// Builds the artifacts. It installs programs and runs `checks` while the plugins are built, because
/// those steps use one CPU or wait for downloads.
fn prepare_beside(checks: fn() -> Result<()>) -> Result<()> {
    prerequisites::require_root("test", prerequisites::packages_to_test)?;
    if !prerequisites::has_apt() {
        // Missing programs are an error here, which must not wait for the plugins.
        prerequisites::packages_to_test()?;
    }
    prerequisites::wasm_target()?;

    artifacts::prepare_dev(|| prerequisites::packages_to_test().and_then(|()| checks()))
}

/// Returns the test runner, with the paths of the artifacts.
pub(crate) fn runner(profile: &str, threads: usize) -> Result<Command> {
    let mut command = cargo_with_clippy(&["nextest", "run", "--profile", profile])?;
    command.env("NEXTEST_TEST_THREADS", threads.to_string());
    // With the features of the whole workspace, no dependency is compiled twice.
    command.args(["--workspace", "--no-fail-fast"]);
    // This is for the compiler, but the binary under test would read it too.
    command.env_remove("MALLOC_CONF");
    command.env("ORLOP_BIN", artifacts::binary(Profile::Dev));
    command.env("ORLOP_SHIM", artifacts::directory().join("orlop-shim"));
    command.env("ORLOP_PLUGINS", artifacts::directory().join("plugins"));
    command.env("ORLOP_TEST_IMAGE", artifacts::image_file());
    Ok(command)
}

pub(crate) fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn tests(filter: &[String]) -> Result<()> {
    step("running the tests");
    // Most tests spend half of their time waiting for a server or a node.
    let mut command = runner("default", processors() + processors().div_ceil(2).min(4))?;
    // This includes the unit tests. `--lib` would also build them for the crates that set `test = false`.
    command.args(["--exclude=orlop-acceptance", "--tests"]);
    if filter.is_empty() {
        command.env_remove("ORLOP_CASE");
    } else {
        command.arg("--ignore-default-filter");
    }
    run(command.args(filter))
}

fn doc_tests() -> Result<()> {
    step("running the examples in the documentation");
    // Only the SDK has doc tests. Selecting the binary and its tests too keeps the dependencies' features the same.
    run(&mut cargo_with_clippy(&["test", "--doc", "-p", "orlop-sdk", "-p", "orlop", "-p", "orlop-tests"])?)
}

/// Checks formatting, lints and the workspace rules, without changing anything.
pub(crate) fn verify() -> Result<()> {
    static_checks()?;
    prerequisites::wasm_target()?;
    check_lints()?;
    api_support::check()
}

fn check_lints() -> Result<()> {
    step("checking the lints");
    lints::deny_warnings(&mut cargo_with_clippy(BUILD_ALL)?)?;
    rego::lint()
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
