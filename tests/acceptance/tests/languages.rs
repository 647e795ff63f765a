//! What the main tier's `languages` leaves out: the examples without an SDK, more hooks in C, and the newest and the
//! oldest Go.

mod cluster;
mod toolchains;

use anyhow::{Result, ensure};
use orlop_tests::{author, binary, capture, repository};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use toolchains::Toolchain;

const KINDS: [&str; 3] = ["scheduler", "controller", "admission"];

/// Runs `orlop plugin` in `directory`, as a plugin author would.
fn plugin(directory: &Path, tools: Option<&Toolchain>, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary()?.canonicalize()?);
    author::configure(&mut command)?.arg("plugin").args(arguments).current_dir(directory);
    if let Some(tools) = tools {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let all = std::iter::once(tools.path.clone()).chain(std::env::split_paths(&path));
        command.env("PATH", std::env::join_paths(all)?);
        command.envs(tools.environment.iter().map(|(name, value)| (name, value)));
    }
    Ok(command)
}

fn works(directory: &Path, tools: Option<&Toolchain>, arguments: &[&str]) -> Result<String> {
    let out = capture(&mut plugin(directory, tools, arguments)?)?;
    ensure!(out.success, "`orlop plugin {}` failed:\n{}{}", arguments.join(" "), out.stdout, out.stderr);
    Ok(out.stdout)
}

/// Builds the plugin in a directory and runs its golden tests. Returns the path of its module.
fn built(directory: &Path, name: &str, tools: Option<&Toolchain>) -> Result<PathBuf> {
    works(directory, tools, &["build", name])?;
    let said = works(directory, tools, &["test", name])?;
    ensure!(said.contains("1 passed, 0 failed"), "{name}: {said}");
    Ok(directory.join(name).join(format!("target/orlop/{name}.wasm")))
}

/// The directory of the examples.
fn examples() -> Result<PathBuf> {
    Ok(repository().canonicalize()?.join("plugins/examples/languages"))
}

/// Creates a directory from a template and returns its name.
fn new(parent: &Path, language: &str, kind: &str) -> Result<String> {
    let name = format!("my-{language}-{kind}");
    works(parent, None, &["new", &name, "--kind", kind, "--lang", language])?;
    Ok(name)
}

/// A plugin exports the parts of `scheduler-full` that it implements, and declares them in its manifest.
#[test]
fn a_plugin_in_c_exports_more_than_the_template_does() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let name = new(parent.path(), "c", "scheduler")?;
    let directory = parent.path().join(&name);
    let edit = |file: &str, from: &str, to: &str| -> Result<()> {
        let text = fs::read_to_string(directory.join(file))?;
        ensure!(text.contains(from), "{file} lacks `{from}`:\n{text}");
        fs::write(directory.join(file), text.replace(from, to))?;
        Ok(())
    };
    fs::write(directory.join("permit.c"), include_str!("languages/permit.c"))?;
    edit("orlop-plugin.json", r#""plugin.c""#, r#""plugin.c", "permit.c""#)?;
    edit("manifest.json", r#"["filter", "score"]"#, r#"["filter", "score", "permit"]"#)?;
    let out = capture(&mut plugin(parent.path(), None, &["build", &name])?)?;
    let wanted = "declares hook `permit`, which needs the interface orlop:scheduler/placing@2";
    ensure!(!out.success && out.stderr.contains(wanted), "in the small world: {out:?}");

    edit("manifest.json", "orlop:scheduler/scheduler@", "orlop:scheduler/scheduler-full@")?;
    let pods = r#"{ "nodes": [{ "metadata": { "name": "a" } }], "place": true, "pods": [
        { "metadata": { "name": "welcome" } }, { "metadata": { "name": "late", "namespace": "closed" } }] }"#;
    fs::write(directory.join("tests/placed.json"), pods)?;
    works(parent.path(), None, &["build", &name])?;
    works(parent.path(), None, &["test", &name, "--update"])?;
    let placed: serde_json::Value =
        serde_json::from_str(&fs::read_to_string(directory.join("tests/placed.expected.json"))?)?;
    let of = |pod: usize| placed["pods"][pod].to_string();
    ensure!(!of(0).contains("takes no pods") && of(0).contains("permit"), "{placed}");
    ensure!(of(1).contains("the namespace closed takes no pods"), "{placed}");
    Ok(())
}

#[test]
fn templates_in_go_build_and_pass_their_tests() -> Result<()> {
    let parent = tempfile::tempdir()?;
    for kind in KINDS {
        let name = new(parent.path(), "go", kind)?;
        let tools = toolchains::golang(&parent.path().join(&name))?;
        built(parent.path(), &name, Some(&tools))?;
        if kind == "scheduler" {
            // Enough calls that Go's garbage collector runs, also while the host allocates memory.
            let results = works(parent.path(), Some(&tools), &["bench", &name, "--nodes", "1000"])?;
            ensure!(results.contains("filter") && results.contains("sync-one"), "{results}");
        }
    }
    Ok(())
}
