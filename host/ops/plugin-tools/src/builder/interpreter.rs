//! Builds a project's interpreter once, and caches it under the digest of its inputs and commands.
//!
//! Most interpreters are not reproducible, so reusing the same bytes is also what keeps their native code cached.

use super::{BuildError, check_requirements, inaccessible, lock, run};
use crate::project::{Interpreter, Project};
use crate::sources::is_ignored;
use orlop_plugin::{Digest, ModuleParts};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The number of cached interpreters. The least recently used ones are removed.
const MAX_CACHED: usize = 16;

/// Returns the interpreter's module. A cached one needs none of its tools.
pub(super) fn get_or_build(
    project: &Project,
    interpreter: &Interpreter,
    shared: Option<&Path>,
) -> Result<Vec<u8>, BuildError> {
    let key = cache_key(project, interpreter)?;
    let name = format!("{}.wasm", key.hex());
    if let Some(wasm) = shared.and_then(|directory| cached(&directory.join(&name))) {
        return Ok(wasm);
    }

    let own = project.output().join("interpreters");
    let (directory, _lock) = match shared.map(|directory| (directory, lock_entry(directory, &name))) {
        Some((directory, Ok(lock))) => (directory, lock),
        _ => (own.as_path(), lock_entry(&own, &name)?),
    };
    let path = directory.join(name);
    if let Some(wasm) = cached(&path) {
        return Ok(wasm);
    }

    check_requirements(project, &interpreter.requires)?;
    eprintln!(
        "building the {} interpreter; later builds reuse it from {}",
        project.plan.language,
        directory.display()
    );
    let wasm = run(project, &interpreter.build, &interpreter.artifact)?;

    // If an input has changed meanwhile, it is unknown which version the commands read.
    if cache_key(project, interpreter)? == key {
        orlop_durable::write(&path, &wasm, orlop_durable::PRIVATE).map_err(inaccessible(&path))?;
        trim(directory);
    }
    Ok(wasm)
}

fn cache_key(project: &Project, interpreter: &Interpreter) -> Result<Digest, BuildError> {
    let mut files = BTreeMap::new();
    let mut pending = interpreter.inputs.clone();
    while let Some(relative) = pending.pop() {
        let path = project.directory.join(&relative);
        let unreadable = |source| BuildError::Input { path: path.clone(), source };
        if !path.is_dir() {
            let content = fs::read(&path).map_err(unreadable)?;
            files.insert(relative.display().to_string(), Digest::of(&content).hex());
            continue;
        }

        for entry in fs::read_dir(&path).map_err(unreadable)? {
            let name = entry.map_err(unreadable)?.file_name();
            if !is_ignored(&name.to_string_lossy()) {
                pending.push(relative.join(name));
            }
        }
    }
    Ok(Digest::of(json!([files, interpreter.build, interpreter.artifact]).to_string().as_bytes()))
}

/// Reads a cached interpreter unless it is truncated, and marks it as used.
fn cached(path: &Path) -> Option<Vec<u8>> {
    let wasm = fs::read(path).ok().filter(|wasm| ModuleParts::split(wasm).is_ok())?;
    let _ = File::open(path).and_then(|file| file.set_modified(SystemTime::now()));
    Some(wasm)
}

fn lock_entry(directory: &Path, name: &str) -> Result<File, BuildError> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(inaccessible(directory))?;
    lock(&directory.join(name).with_extension("lock"), "the interpreter")
}

/// A file that cannot be removed is tried again after the next build of an interpreter.
fn trim(directory: &Path) {
    let is_entry = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension == "wasm") && path.with_extension("lock").exists()
    };
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut entries: Vec<PathBuf> = files.map(|file| file.path()).filter(is_entry).collect();
    entries.sort_by_cached_key(|path| path.metadata().and_then(|metadata| metadata.modified()).ok());

    for path in entries.iter().rev().skip(MAX_CACHED) {
        let _ = fs::remove_file(path).and_then(|()| fs::remove_file(path.with_extension("lock")));
    }
}
