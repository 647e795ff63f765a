//! Selects the files that belong to a plugin.
//!
//! A plugin with its own directory has all modules in it, as it may import them by a computed name. A single file has
//! only the neighbors that it imports. A package always comes whole, with its data.

use super::{PythonError, imports, inaccessible};
use crate::languages::Source;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Never part of a plugin, if beside its main file. `orlop` has the types for editors.
const EXCLUDED: [&str; 4] = ["node_modules", "orlop", "target", "tests"];

/// Returns the names of the files, relative to the source's directory.
pub(super) fn collect(source: &Source) -> Result<BTreeSet<String>, PythonError> {
    let mut pending = vec![source.main.clone()];
    if source.is_directory {
        let all = walk(&source.directory, "", false, &|name| is_excluded(source, name))?;
        pending.extend(all.into_iter().filter(|name| !is_test(name)));
    }

    let mut names = BTreeSet::new();
    let mut resolved = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if !names.insert(name.clone()) || !(name == source.main || name.ends_with(".py")) {
            continue;
        }

        for module in imports::find(&name, &source.read(&name)?) {
            let found = resolve(source, &module).filter(|found| resolved.insert(found.clone()));
            match found {
                Some(file) if file.ends_with(".py") => pending.push(file),
                Some(package) => {
                    pending
                        .extend(walk(&source.directory, &package, true, &|name| is_excluded(source, name))?);
                }
                None => {}
            }
        }
    }
    Ok(names)
}

/// Returns the outermost package, with a final slash, or the file that provides a module.
fn resolve(source: &Source, module: &str) -> Option<String> {
    let mut path = String::new();
    for part in module.split('/') {
        path.push_str(part);
        if part.is_empty() || is_excluded(source, &path) {
            return None;
        }

        if is_package(&source.directory.join(&path)) {
            return Some(format!("{path}/"));
        }
        let file = format!("{path}.py");
        if source.directory.join(&file).is_file() {
            return Some(file).filter(|file| !is_excluded(source, file));
        }
        path.push('/');
    }
    None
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
    let is_ignored =
        |ignored: &Path| Path::new(name).starts_with(ignored.strip_prefix(".").unwrap_or(ignored));
    EXCLUDED.contains(&name) || source.ignore.iter().any(|ignored| is_ignored(ignored))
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
