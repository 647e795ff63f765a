//! Converts a Python, TypeScript or JavaScript project that builds its own interpreter to one that uses Orlop's.

use super::{Backup, Change, UpgradeError, read_json};
use crate::project::{PLAN_FILE, Project};
use serde_json::{Value, json};

/// What the templates of 0.2.1 and 0.3.0 have copied into a project.
const COPIES: [&str; 3] = ["orlop", "toolchain", "wit"];
/// Their commands for the interpreter.
const INTERPRETER_BUILD: [[&str; 2]; 1] = [["sh", "toolchain/interpreter/build.sh"]];
/// Their checks for tools.
const REQUIREMENTS: [&str; 3] =
    ["command -v python3", "node --version | grep -E '^v(1[89]|[2-9][0-9])'", "test -d node_modules/esbuild"];

pub(super) fn convert(project: &Project, backup: &mut Backup) -> Result<Vec<Change>, UpgradeError> {
    let path = project.directory.join(PLAN_FILE);
    let plan = converted_plan(project, &read_json(&path)?)
        .map_err(|reason| UpgradeError::Customized { path, reason })?;

    let mut changes = Vec::new();
    for name in COPIES {
        if backup.remove(name)? {
            changes.push(Change::Removed(name.to_owned()));
        }
    }

    backup.rewrite(PLAN_FILE, &format!("{plan:#}\n"))?;
    changes.push(Change::Replaced(PLAN_FILE.to_owned()));
    Ok(changes)
}

/// Keeps the author's settings, and the commands that run before the program is packed.
fn converted_plan(project: &Project, written: &Value) -> Result<Value, &'static str> {
    let plan = &project.plan;
    if project.manifest.is_some() {
        return Err("its manifest is not generated");
    }
    if plan.interpreter.as_ref().is_none_or(|interpreter| interpreter.build != INTERPRETER_BUILD) {
        return Err("`interpreter.build` is not the template's");
    }

    let (last, commands) = plan.build.split_last().ok_or("`build` is empty")?;
    let main = match Vec::from_iter(last.iter().map(String::as_str))[..] {
        [_, "toolchain/pack.py"] => "plugin.py",
        [_, "--preserve-symlinks-main", "toolchain/bundle.mjs", main] => main,
        _ => return Err("the last command of `build` is not the template's"),
    };
    if commands.iter().flatten().any(|word| word.contains("toolchain/")) {
        return Err("another command of `build` uses `toolchain/`");
    }

    let mut converted = json!({ "name": plan.name, "language": plan.language, "main": main });
    for key in ["manifestName", "ignore"].into_iter().filter(|key| !written[key].is_null()) {
        converted[key] = written[key].clone();
    }

    // The author's commands may need the template's tools too.
    let mut requires = written["requires"].as_array().cloned().unwrap_or_default();
    if commands.is_empty() {
        requires.retain(|required| !REQUIREMENTS.iter().any(|shell| required["shell"] == *shell));
    } else {
        converted["build"] = json!(commands);
    }
    if !requires.is_empty() {
        converted["requires"] = requires.into();
    }
    Ok(converted)
}
