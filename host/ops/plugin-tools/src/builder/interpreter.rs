//! Builds the interpreter that a project declares, once for all projects with the same inputs and commands.

use super::{BuildError, check_requirements, inaccessible, run};
use crate::interpreters::cache::{self, Cache};
use crate::project::{Interpreter, Project};
use crate::sources::is_ignored;
use orlop_plugin::Digest;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Returns the interpreter's module. A cached one needs none of its tools.
pub(super) fn get_or_build(
    project: &Project,
    interpreter: &Interpreter,
    shared: Option<&Path>,
) -> Result<Vec<u8>, BuildError> {
    let key = cache_key(project, interpreter)?;
    let shared = shared.map(|directory| Cache::new(directory.to_owned()));
    if let Some(wasm) = shared.as_ref().and_then(|cache| cache.module(key)) {
        return Ok(wasm);
    }

    let own = Cache::new(project.output().join("interpreters"));
    let (cache, _lock) = match shared.as_ref().map(|cache| (cache, cache.lock(key))) {
        Some((cache, Ok(lock))) => (cache, lock),
        _ => (&own, own.lock(key).map_err(inaccessible(own.directory()))?),
    };
    if let Some(wasm) = cache.module(key) {
        return Ok(wasm);
    }

    check_requirements(project, &interpreter.requires)?;
    eprintln!(
        "building the {} interpreter; later builds reuse it from {}",
        project.plan.language,
        cache.directory().display()
    );
    let wasm = run(project, &interpreter.build, &interpreter.artifact)?;

    // If an input has changed meanwhile, it is unknown which version the commands read.
    if cache_key(project, interpreter)? == key {
        cache.put_module(key, &wasm).map_err(inaccessible(cache.directory()))?;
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
    Ok(cache::key(&files, &interpreter.build, &interpreter.artifact))
}
