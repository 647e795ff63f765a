//! The acceptance part `fuzz`: runs the targets of `tests/fuzz` under cargo-fuzz.
//!
//! The executable is a generated workspace, so that other builds do not compile libFuzzer.

use crate::artifacts::write_if_changed;
use crate::shell::{cargo, root, run, step, target, which};
use anyhow::{Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The release of cargo-fuzz that is installed if there is none.
const VERSION: &str = "0.13.2";

const MANIFEST: &str = r#"
package = { name = "guided", edition = "2024", metadata.cargo-fuzz = true }
bin = [{ name = "guided", path = "main.rs" }]
workspace = {}
profile.dev = { debug = false, incremental = false, package.libfuzzer-sys.opt-level = 2 }
dependencies.libfuzzer-sys = "0.4"
"#;
const MAIN: &str =
    "#![no_main]\nlibfuzzer_sys::fuzz_target!(|input: &[u8]| orlop_fuzz::guided::run(input).unwrap());\n";

/// Fuzzes the named targets, or all of them. A target that fails does not stop the others.
pub(crate) fn run_targets(names: &[String]) -> Result<()> {
    let program = cargo_fuzz()?;
    let workspace = target().join("fuzz");
    write_workspace(&workspace)?;

    let inputs = workspace.join("inputs");
    run(cargo().args(["build", "--workspace", "--bin=orlop-fuzz"]))?;
    run(Command::new(target().join("debug/orlop-fuzz")).arg("--export").arg(&inputs))?;

    // Sanitizers need a nightly compiler, and the parsers have no unsafe code.
    let fuzz = |verb: &str| {
        let mut command = Command::new(&program);
        command.current_dir(root()).args([
            verb,
            "guided",
            "--dev",
            "--sanitizer=none",
            "--no-cfg-fuzzing",
            "--strip-dead-code",
        ]);
        command.arg("--fuzz-dir").arg(&workspace);
        command
    };
    step("building the instrumented fuzzer");
    run(&mut fuzz("build"))?;

    let seconds = env::var("ORLOP_FUZZ_SECONDS").unwrap_or_else(|_| "60".to_owned());
    let mut failed = Vec::new();
    for name in select(&inputs, names)? {
        step(&format!("fuzzing {name}"));
        let directory = inputs.join(&name);
        let mut command = fuzz("run");
        command.env("ORLOP_FUZZ_TARGET", &name).arg(directory.join("corpus"));
        command.args(["--", "-timeout=30", "-verbosity=0", "-print_final_stats=1"]);
        command.arg(format!("-max_total_time={seconds}"));
        command.arg(format!("-dict={}/dictionary", directory.display()));
        command.arg(format!("-artifact_prefix={}/", directory.display()));
        if run(&mut command).is_err() {
            failed.push(name);
        }
    }
    ensure!(
        failed.is_empty(),
        "these targets failed: {}; fix the fault, and move the input from {}/TARGET to tests/fuzz/corpus/TARGET",
        failed.join(", "),
        inputs.display()
    );
    Ok(())
}

fn select(inputs: &Path, names: &[String]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(inputs)? {
        all.push(entry?.file_name().to_string_lossy().into_owned());
    }
    all.sort();

    for name in names {
        ensure!(all.contains(name), "unknown target `{name}`; choose one of: {}", all.join(", "));
    }
    Ok(if names.is_empty() { all } else { names.to_vec() })
}

fn write_workspace(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    let targets = serde_json::to_string(&root().join("tests/fuzz"))?;
    let manifest = format!("{MANIFEST}dependencies.orlop-fuzz.path = {targets}\n");
    write_if_changed(&directory.join("Cargo.toml"), manifest.as_bytes())?;
    write_if_changed(&directory.join("main.rs"), MAIN.as_bytes())?;

    // Cargo keeps the locked versions, and only adds libFuzzer.
    fs::copy(root().join("Cargo.lock"), directory.join("Cargo.lock"))?;
    Ok(())
}

fn cargo_fuzz() -> Result<PathBuf> {
    crate::prerequisites::programs(&[("c++".to_owned(), "g++".to_owned())])?;

    let prefix = target().join("cargo-fuzz");
    let program = which("cargo-fuzz").unwrap_or_else(|| prefix.join("bin/cargo-fuzz"));
    if !program.is_file() {
        step("installing cargo-fuzz");
        run(cargo()
            .args(["install", "--locked", "--debug", "cargo-fuzz", "--version", VERSION, "--root"])
            .arg(&prefix))?;
    }
    Ok(program)
}
