//! Refuses a JavaScript project without an SDK whose random numbers would be the same in every instance.
//!
//! componentize-qjs saves the memory of a running QuickJS as the module, and with it the seed of `Math.random`.

use super::BuildError;
use crate::project::Project;
use crate::sources::Snapshot;
use std::fs;

/// The file that replaces `Math.random` with the host's generator.
const REPLACEMENT: &str = "random.js";

pub(super) fn check(project: &Project) -> Result<(), BuildError> {
    if !project.plan.build.iter().flatten().any(|word| word.contains("componentize-qjs")) {
        return Ok(());
    }

    let sources = Snapshot::default().rescan(&project.directory, &[])?;
    let (replacements, scripts): (Vec<_>, Vec<_>) = sources
        .paths()
        .filter(|path| path.extension().is_some_and(|extension| extension == "js" || extension == "mjs"))
        .map(|path| project.directory.join(path))
        .partition(|path| path.ends_with(REPLACEMENT));
    let mentioning = |text: &str| {
        // The build commands report a file that they cannot read.
        scripts.iter().find(|path| fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(text)))
    };

    // A bundler accepts the import without its extension.
    let is_replaced = !replacements.is_empty() && mentioning("/random").is_some();
    match mentioning("Math.random") {
        Some(caller) if !is_replaced => Err(BuildError::FixedRandom(caller.clone())),
        _ => Ok(()),
    }
}
