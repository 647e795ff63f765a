//! Selects the files that belong to a plugin.
//!
//! A plugin has the modules that it imports, and the files that its author lists under `include`. A project with
//! `orlop-plugin.json` also has its other modules and the data of its packages, which must not be printed for git.

use super::include::Pattern;
use super::{PythonError, imports, inaccessible, metadata};
use crate::languages::Source;
use orlop_plugin_set::program::Files;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Never part of a plugin, if beside its main file. `orlop` has the types for editors.
const EXCLUDED: [&str; 4] = ["node_modules", "orlop", "target", "tests"];

/// Returns the names of the files, relative to the source's directory.
pub(in crate::languages) fn select(source: &Source) -> Result<BTreeSet<String>, PythonError> {
    let path = source.directory.join(&source.main);
    let mut roots = Vec::new();
    for pattern in metadata::parse(&path, &source.read(&source.main)?)?.include {
        roots.extend(expand(source, &pattern)?);
    }

    let exists = |name: &str| !is_excluded(source, name) && source.directory.join(name).is_file();
    let mut names = with_imports(&source.main, roots, &exists, &|name| Ok(source.read(name)?))?;
    if source.has_plan_file() {
        names.extend(walk(&source.directory, "", false, &|name| is_excluded(source, name))?);
    }
    Ok(names)
}

/// Returns the files that the plugin lacks, although it has their package.
pub(in crate::languages) fn omitted(source: &Source, packed: &BTreeSet<String>) -> Vec<String> {
    let packages = packed.iter().filter_map(|name| name.strip_suffix("__init__.py"));
    let files = packages
        .filter(|prefix| prefix.ends_with('/'))
        .flat_map(|prefix| walk(&source.directory, prefix, true, &|name| is_excluded(source, name)));
    files.flatten().filter(|name| !packed.contains(name)).collect()
}

/// Returns those of a built program's `names` that it neither imports nor lists.
pub(super) fn unlisted(program: &Files, names: &BTreeSet<String>) -> Result<Vec<String>, PythonError> {
    let read = |name: &str| Ok(program.files.get(name).cloned().unwrap_or_default());
    let patterns = metadata::parse(Path::new(&program.main), &read(&program.main)?)?.include;
    let listed = names.iter().filter(|name| patterns.iter().any(|pattern| pattern.matches(name)));

    let wanted = with_imports(&program.main, listed.cloned().collect(), &|name| names.contains(name), &read)?;
    Ok(names.difference(&wanted).cloned().collect())
}

/// Returns the files that match a pattern. There must be one.
fn expand(source: &Source, pattern: &Pattern) -> Result<Vec<String>, PythonError> {
    let root = source.directory.join(".");
    let invalid = |message| PythonError::Metadata {
        path: source.directory.join(&source.main),
        line: pattern.line,
        message,
    };

    let is_skipped = |name: &str| {
        let is_wanted =
            if root.join(name).is_dir() { pattern.matches_below(name) } else { pattern.matches(name) };
        !is_wanted || is_excluded(source, name)
    };
    let names = walk(&root, "", true, &is_skipped)?;
    if names.is_empty() {
        return Err(invalid(format!(
            "`{}` in `include` matches no source file; correct or remove it (for a directory, write `NAME/**`)",
            pattern.text
        )));
    }

    let inside = root.canonicalize().map_err(inaccessible(&root))?;
    for name in names.iter().filter(|name| **name != pattern.text) {
        let path = root.join(name);
        let target = path.canonicalize().map_err(inaccessible(&path))?;
        if !target.starts_with(&inside) {
            return Err(invalid(format!(
                "`{}` in `include` matches {name}, a link to {} outside the plugin's directory; remove the link, or \
                 list files by their full names",
                pattern.text,
                target.display()
            )));
        }
    }
    Ok(names)
}

/// Returns the main file, the `pending` files, and all that they import.
fn with_imports(
    main: &str,
    mut pending: Vec<String>,
    exists: &dyn Fn(&str) -> bool,
    read: &dyn Fn(&str) -> Result<String, PythonError>,
) -> Result<BTreeSet<String>, PythonError> {
    let mut names = BTreeSet::new();
    pending.push(main.to_owned());
    while let Some(name) = pending.pop() {
        if !names.insert(name.clone()) {
            continue;
        }

        if name == main || name.ends_with(".py") {
            let modules = imports::find(&name, &read(&name)?);
            pending.extend(modules.iter().flat_map(|module| resolve(module, exists)));
        }
        // Python runs a package before it loads any of its modules or data.
        if name != main {
            let packages = name.match_indices('/').map(|(end, _)| format!("{}/__init__.py", &name[..end]));
            pending.extend(packages.filter(|file| exists(file)));
        }
    }
    Ok(names)
}

/// Returns the files that run when a module is imported: its own, and those of its packages.
fn resolve(module: &str, exists: &dyn Fn(&str) -> bool) -> Vec<String> {
    let mut files = Vec::new();
    let mut path = String::new();
    for part in module.split('/').take_while(|part| !part.is_empty()) {
        path.push_str(part);

        let package = format!("{path}/__init__.py");
        let file = format!("{path}.py");
        if exists(&package) {
            files.push(package);
        } else if exists(&file) {
            files.push(file);
            break;
        }
        path.push('/');
    }
    files
}

/// Lists the Python files below `prefix`, which is empty or ends with a slash, and all files inside packages.
pub(super) fn walk(
    root: &Path,
    prefix: &str,
    in_package: bool,
    is_excluded: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>, PythonError> {
    let directory = root.join(prefix).join(".");
    let mut names = Vec::new();
    for entry in fs::read_dir(&directory).map_err(inaccessible(&directory))? {
        let entry = entry.map_err(inaccessible(&directory))?;
        let base = entry.file_name().to_string_lossy().into_owned();
        let name = format!("{prefix}{base}");
        if base.starts_with('.') || base.ends_with('~') || base == "__pycache__" || is_excluded(&name) {
            continue;
        }

        let path = entry.path();
        if path.is_file() && (in_package || name.ends_with(".py")) {
            names.push(name);
        } else if path.is_dir() && !path.join("pyvenv.cfg").exists() && !is_loop(&path, &directory) {
            names.extend(walk(root, &format!("{name}/"), in_package || is_package(&path), is_excluded)?);
        }
    }

    names.sort();
    Ok(names)
}

fn is_excluded(source: &Source, name: &str) -> bool {
    name.split('/').next().is_some_and(|first| EXCLUDED.contains(&first)) || source.ignores(name)
}

fn is_package(directory: &Path) -> bool {
    directory.join("__init__.py").is_file()
}

/// Whether an entry of `directory` is a link to a directory that contains it.
fn is_loop(entry: &Path, directory: &Path) -> bool {
    let Ok(target) = entry.canonicalize() else { return true };
    directory.ancestors().any(|ancestor| ancestor.canonicalize().is_ok_and(|it| it.starts_with(&target)))
}
