//! Selects the files that belong to a plugin.
//!
//! A plugin has the modules that it imports. An imported package also brings its other modules and its data, and a
//! plugin that can import by a computed name has all modules of its own directory. Neither adds what git ignores.

use super::{PythonError, imports, inaccessible};
use crate::languages::Source;
use crate::languages::gitignore::GitIgnore;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Never part of a plugin, if beside its main file. `orlop` has the types for editors.
const EXCLUDED: [&str; 4] = ["node_modules", "orlop", "target", "tests"];

/// A file that mentions one of these may load a module or its data without an import statement.
const LOADERS: [&str; 4] = ["importlib", "pkgutil", "runpy", "__import__"];

/// Returns the names of the files, relative to the source's directory.
pub(in crate::languages) fn select(source: &Source) -> Result<BTreeSet<String>, PythonError> {
    let mut names = BTreeSet::new();
    add_with_imports(source, vec![source.main.clone()], &mut names)?;
    let imported = names.clone();

    let mut git = GitIgnore::new(&source.directory);
    let mut omitted = BTreeSet::new();
    loop {
        let mut additions = implied(source, &names)?;
        additions.retain(|name| !names.contains(name));
        omitted.extend(additions.extract_if(.., |name| git.contains(name)));
        if additions.is_empty() {
            break;
        }
        add_with_imports(source, additions, &mut names)?;
    }

    for name in omitted.difference(&names) {
        eprintln!(
            "warning: omitting {name}, because git ignores it; if the plugin needs it, edit .gitignore"
        );
    }
    let idle = names.difference(&imported).filter(|name| name.ends_with(".py"));
    let idle = Vec::from_iter(idle.map(String::as_str));
    if !idle.is_empty() {
        eprintln!("note: these run only if the plugin imports them by a computed name: {}", idle.join(", "));
    }
    Ok(names)
}

fn add_with_imports(
    source: &Source,
    mut pending: Vec<String>,
    names: &mut BTreeSet<String>,
) -> Result<(), PythonError> {
    while let Some(name) = pending.pop() {
        if names.insert(name.clone()) && is_module(source, &name) {
            let modules = imports::find(&name, &source.read(&name)?);
            pending.extend(modules.iter().flat_map(|module| resolve(source, module)));
        }
    }
    Ok(())
}

/// Returns the files that these may use without importing them.
fn implied(source: &Source, names: &BTreeSet<String>) -> Result<Vec<String>, PythonError> {
    let excluded = |name: &str| is_excluded(source, name);
    let mut found = Vec::new();
    for package in names.iter().filter_map(|name| name.strip_suffix("/__init__.py")) {
        found.extend(walk(&source.directory, &format!("{package}/"), true, &excluded)?);
    }

    for name in names.iter().filter(|name| source.is_directory && is_module(source, name)) {
        let text = source.read(name)?;
        if LOADERS.iter().any(|loader| text.contains(loader)) {
            found
                .extend(walk(&source.directory, "", false, &excluded)?.into_iter().filter(|it| !is_test(it)));
            break;
        }
    }
    Ok(found)
}

/// Returns the files that run when a module is imported: its own, and those of its packages.
fn resolve(source: &Source, module: &str) -> Vec<String> {
    let mut files = Vec::new();
    let mut path = String::new();
    for part in module.split('/') {
        path.push_str(part);
        if part.is_empty() || is_excluded(source, &path) {
            break;
        }

        let file = format!("{path}.py");
        if is_package(&source.directory.join(&path)) {
            files.push(format!("{path}/__init__.py"));
        } else if source.directory.join(&file).is_file() {
            files.push(file);
            break;
        }
        path.push('/');
    }

    files.retain(|file| !is_excluded(source, file));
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
    EXCLUDED.contains(&name) || source.ignores(name)
}

fn is_module(source: &Source, name: &str) -> bool {
    name == source.main || name.ends_with(".py")
}

/// Recognizes pytest's files beside the main file.
fn is_test(name: &str) -> bool {
    !name.contains('/') && (name.starts_with("test_") || name.ends_with("_test.py") || name == "conftest.py")
}

fn is_package(directory: &Path) -> bool {
    directory.join("__init__.py").is_file()
}

/// Whether an entry of `directory` is a link to a directory that contains it.
fn is_loop(entry: &Path, directory: &Path) -> bool {
    let Ok(target) = entry.canonicalize() else { return true };
    directory.ancestors().any(|ancestor| ancestor.canonicalize().is_ok_and(|it| it.starts_with(&target)))
}
