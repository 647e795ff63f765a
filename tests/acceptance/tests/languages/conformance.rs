//! Runs `sdk/conformance` with each SDK, as an author would: `orlop plugin new`, `build` and `test`.

use super::toolchains::{self, Toolchain};
use super::{KINDS, plugin, works};
use anyhow::{Context, Result, ensure};
use orlop_tests::{capture, repository};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// A new project, without its template's tests.
struct Project {
    directory: PathBuf,
    tools: Option<Toolchain>,
    _parent: TempDir,
}

impl Project {
    fn new(language: &str, kind: &str) -> Result<Self> {
        let parent = tempfile::tempdir()?;
        works(parent.path(), None, &["new", "conformance", "--kind", kind, "--lang", language])?;
        let directory = parent.path().join("conformance");
        fs::remove_dir_all(directory.join("tests"))?;

        let tools = toolchains::for_template(language, &directory)?;
        Ok(Self { directory, tools, _parent: parent })
    }

    /// Copies the contents of a directory of the suite into the project.
    fn add(&self, part: &str) -> Result<()> {
        let from = repository().join("sdk/conformance").join(part).join(".");
        let copied = capture(Command::new("cp").arg("-RL").arg(from).arg(&self.directory))?;
        ensure!(copied.success, "{copied:?}");
        Ok(())
    }

    fn command(&self, arguments: &[&str]) -> Result<Command> {
        plugin(&self.directory, self.tools.as_ref(), arguments)
    }

    fn run(&self, arguments: &[&str]) -> Result<String> {
        works(&self.directory, self.tools.as_ref(), arguments)
    }
}

fn read_json(path: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(path).with_context(|| path.display().to_string())?)?)
}

/// Sorts lists, and removes empty fields.
fn normalize(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(normalize);
            items.sort_by_key(Value::to_string);
        }
        Value::Object(fields) => {
            fields.values_mut().for_each(normalize);
            fields.retain(|_, field| ![json!(null), json!(""), json!([])].contains(field));
            fields.sort_keys();
        }
        _ => {}
    }
}

fn check_manifest(mut actual: Value, mut expected: Value) -> Result<()> {
    if expected["kind"] == "controller" {
        let crd = &actual["customResourceDefinitions"][0];
        ensure!(crd["metadata"]["name"] == "records.dns.example.org", "the module lacks its CRD");
        actual["controller"]["name"].take();
    }
    for field in ["name", "limits", "customResourceDefinitions"] {
        actual[field].take();
    }

    normalize(&mut actual);
    normalize(&mut expected);
    ensure!(actual == expected, "the manifest is\n{actual}\ninstead of\n{expected}");
    Ok(())
}

fn check_kind(language: &str, kind: &str, source: &str) -> Result<()> {
    let project = Project::new(language, kind)?;
    let path = |name: &str| project.directory.join(name);
    project.add(&format!("cases/{kind}"))?;
    project.add(&format!("{language}/{kind}"))?;
    let expected = read_json(&path("manifest.json"))?;
    fs::remove_file(path("manifest.json"))?;

    project.run(&["build"])?;
    check_manifest(read_json(&path("target/orlop/manifest.json"))?, expected)?;

    let tested = capture(&mut project.command(&["test", "--log"])?)?;
    ensure!(tested.success, "{}{}", tested.stdout, tested.stderr);
    if kind == "controller" {
        let lines = tested.stderr.matches("publishing www").count();
        ensure!(lines == 6, "six decisions log once each, whatever their rounds:\n{}", tested.stderr);
    }

    if kind != "scheduler" {
        fs::rename(path("crash.yaml"), path("tests/crash.yaml"))?;
        project.run(&["test", "--update", "--accept-failures"])?;
        let result = fs::read_to_string(path("tests/crash.expected.json"))?;
        ensure!(result.contains("crash") && result.contains(&format!("{source}:")), "{result}");
    }
    Ok(())
}

fn check(language: &str, source: &str) -> Result<()> {
    KINDS.into_iter().try_for_each(|kind| check_kind(language, kind, source).context(kind))
}

/// Also checks that the build rejects each mistake, which is a line of code and a part of its error.
fn check_interpreter(language: &str, source: &str, mistakes: &[(&str, &str)]) -> Result<()> {
    let project = Project::new(language, "controller")?;
    let file = project.directory.join(source);
    let template = fs::read_to_string(&file)?;
    let place = format!("{source}:{}", template.lines().count() + 1);
    for (code, message) in mistakes {
        fs::write(&file, format!("{template}{code}\n"))?;
        let built = capture(&mut project.command(&["build"])?)?;
        ensure!(
            !built.success && built.stderr.contains(message) && built.stderr.contains(&place),
            "{code}: {built:?}"
        );
    }

    project.add(&format!("{language}/library"))?;
    project.run(&["test"]).map(drop)
}

#[test]
fn python() -> Result<()> {
    check("python", "plugin.py")?;
    let mistakes = [
        ("def", "SyntaxError"),
        ("import absent", "No module named 'absent'"),
        ("@plugin.timer(1)\nasync def tick(ctx): pass", "cannot be async"),
        ("plugin.timer(1, read=[])", "unexpected keyword argument 'read'"),
        ("plugin.filter(print)", "separate plugins"),
    ];
    check_interpreter("python", "plugin.py", &mistakes)
}

#[test]
fn typescript() -> Result<()> {
    check("typescript", "plugin.ts")?;
    let mistakes = [
        ("const = 1;", "Expected identifier"),
        ("import 'absent';", "Could not resolve"),
        ("plugin.timer('tick', 1, async () => {});", "cannot be async"),
        ("plugin.timer('tick', 1, { read: [] }, () => {});", "unknown option `read`"),
        ("plugin.filter(() => {});", "separate plugins"),
    ];
    check_interpreter("typescript", "plugin.ts", &mistakes)
}

#[test]
fn go() -> Result<()> {
    check("go", "plugin.go")?;

    let project = Project::new("go", "controller")?;
    project.add("go/library")?;
    project.run(&["test"])?;

    let tools = toolchains::golang(&project.directory)?;
    let mut go = Command::new(tools.path.join("go"));
    go.args(["test", "orlop.dev/sdk/..."]).envs(tools.environment).current_dir(&project.directory);
    let tested = capture(&mut go)?;
    ensure!(tested.success, "{}{}", tested.stdout, tested.stderr);
    Ok(())
}

#[test]
fn rust() -> Result<()> {
    check("rust-handlers", "lib.rs")
}
