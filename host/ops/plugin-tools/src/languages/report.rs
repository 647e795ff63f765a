//! Tells the author which files a plugin has, and which source files of its directory it lacks.

use super::main_file::{creates_plugin, is_policy, is_test};
use super::{Source, language_of, python};
use crate::interpreters::Language;
use crate::sources::is_ignored;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Never sources, if beside the main file. `orlop` has the types for editors.
const EXCLUDED: [&str; 3] = ["orlop", "target", "tests"];

/// Returns the lines to show, given the names of the packed files.
pub(super) fn lines(source: &Source, packed: &BTreeSet<String>) -> Vec<String> {
    let mut lines = Vec::new();
    if packed.len() > 1 {
        lines.push(format!("packed: {}", Vec::from_iter(packed.iter().map(String::as_str)).join(", ")));
    }

    let mut others = BTreeSet::new();
    let mut advice = "";
    if source.is_directory {
        others.extend(source_files(source, "").into_iter().filter(|name| !packed.contains(name)));
    }
    if source.language == Language::Python {
        others.extend(python::omitted(source, packed));
        advice = "; list those that it needs under `include` in `[tool.orlop]` of its PEP 723 block";
    }

    if !others.is_empty() {
        let names = Vec::from_iter(others).join(", ");
        lines.push(format!("warning: not part of the plugin, which does not import them: {names}{advice}"));
    }
    lines
}

/// Lists the scripts and policies below `prefix`, which is empty or ends with a slash.
fn source_files(source: &Source, prefix: &str) -> Vec<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(source.directory.join(prefix)).into_iter().flatten().flatten() {
        let base = entry.file_name().to_string_lossy().into_owned();
        let name = format!("{prefix}{base}");
        if is_ignored(&base) || EXCLUDED.contains(&name.as_str()) || source.ignores(&name) {
            continue;
        }

        let path = entry.path();
        if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            names.extend(is_source(source, &path, &base).then_some(name));
        } else if !path.join("pyvenv.cfg").exists() {
            names.extend(source_files(source, &format!("{name}/")));
        }
    }
    names
}

fn is_source(source: &Source, path: &Path, base: &str) -> bool {
    match language_of(path) {
        // A plugin in Rego reports its own omissions.
        Some(Language::Rego) => source.language != Language::Rego && is_policy(path),
        Some(_) => !is_test(base) || creates_plugin(path),
        None => false,
    }
}
