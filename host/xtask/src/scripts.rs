//! Formats, lints and type-checks the Python and TypeScript of the SDKs, interpreters, templates, catalog and examples.
//!
//! The tools' versions and settings are in `plugins/sdk`.

use crate::shell::{git, output, root, run, step, target};
use crate::{prerequisites, tools};
use anyhow::Result;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const DIRECTORIES: [&str; 6] = [
    "plugins/sdk",
    "plugins/interpreters",
    "tests/versus",
    "host/ops/plugin-tools/templates",
    "plugins/catalog",
    "plugins/examples",
];
const PYTHON: &[&str] = &["py"];
const TYPESCRIPT: &[&str] = &["ts", "js", "mjs"];

pub(crate) fn check() -> Result<()> {
    step("checking Python and TypeScript");
    install()?;
    run(ruff("format")?.arg("--check"))?;
    run(&mut ruff("check")?)?;
    run(prettier()?.arg("--check"))?;
    run(&mut node_tool("tsc"))?;

    run(mypy(&root().join("plugins/catalog")).arg("."))?;

    // Each project has a module named `plugin`, so they cannot be checked together.
    run(mypy(&sdk()).args(["python", "../interpreters/python", "conformance"]))?;
    for file in sources(PYTHON)?.iter().filter(|file| file.ends_with("plugin.py") && !file.starts_with(sdk()))
    {
        run(mypy(&file.with_file_name("")).arg(file))?;
    }
    Ok(())
}

pub(crate) fn fix() -> Result<()> {
    install()?;
    run(ruff("check")?.arg("--fix-only"))?;
    run(&mut ruff("format")?)?;
    run(prettier()?.arg("--write"))
}

fn sdk() -> PathBuf {
    root().join("plugins/sdk")
}

fn python_tools() -> PathBuf {
    target().join("python-tools")
}

fn install() -> Result<()> {
    prerequisites::pip()?;
    tools::NODE.provide()?;

    let mut pip = tools::pip_install();
    pip.args(["--requirement", "requirements.txt", "--target"]).arg(python_tools());
    install_if_changed("requirements.txt", &python_tools(), &mut pip)?;

    let mut npm = Command::new("npm");
    npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]);
    install_if_changed("package-lock.json", &sdk().join("node_modules"), &mut npm)
}

fn install_if_changed(list: &str, directory: &Path, installer: &mut Command) -> Result<()> {
    let wanted = fs::read(sdk().join(list))?;
    let stamp = directory.join(".installed");
    if fs::read(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }

    run(installer.current_dir(sdk()))?;
    Ok(fs::write(stamp, wanted)?)
}

fn sources(extensions: &[&str]) -> Result<Vec<PathBuf>> {
    let listed = output(
        git().args(["ls-files", "--cached", "--others", "--exclude-standard", "--"]).args(DIRECTORIES),
    )?;
    let names =
        listed.lines().filter(|name| name.rsplit_once('.').is_some_and(|(_, end)| extensions.contains(&end)));
    Ok(names.map(|name| root().join(name)).filter(|path| path.is_file() && !path.is_symlink()).collect())
}

fn ruff(verb: &str) -> Result<Command> {
    let mut command = Command::new(python_tools().join("bin/ruff"));
    command
        .args([verb, "--quiet", "--no-cache", "--config", "ruff.toml"])
        .args(sources(PYTHON)?)
        .current_dir(sdk());
    Ok(command)
}

fn mypy(directory: &Path) -> Command {
    let mut command = Command::new("python3");
    command.args(["-m", "mypy", "--no-error-summary", "--config-file"]).arg(sdk().join("mypy.ini"));
    command.arg("--cache-dir").arg(python_tools().join(".cache"));
    command.env("PYTHONPATH", python_tools()).current_dir(directory);
    command
}

fn prettier() -> Result<Command> {
    let mut command = node_tool("prettier");
    command.args(["--print-width=120", "--log-level=warn"]).args(sources(TYPESCRIPT)?);
    Ok(command)
}

fn node_tool(name: &str) -> Command {
    let mut command = Command::new(sdk().join("node_modules/.bin").join(name));
    command.current_dir(sdk());
    command
}
