//! Connects the targets to libFuzzer. `cargo xtask acceptance fuzz` builds one executable for all of them.

use crate::targets::{ALL, Target};
use anyhow::{Context, Result};
use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs};

/// Runs one input on the target that `ORLOP_FUZZ_TARGET` names.
///
/// # Errors
/// If the input violates an invariant, or there is no such target.
pub fn run(input: &[u8]) -> Result<()> {
    static TARGET: LazyLock<Option<Target>> = LazyLock::new(|| {
        let name = env::var("ORLOP_FUZZ_TARGET").ok()?;
        ALL.into_iter().find(|target| target.name == name)
    });
    (TARGET.context("ORLOP_FUZZ_TARGET does not name a target")?.run)(input)
}

/// Writes `NAME/corpus/` and `NAME/dictionary` for each target. Inputs from earlier runs are kept.
///
/// # Errors
/// If a file cannot be read or written.
pub fn export(directory: &Path) -> Result<()> {
    let dictionaries = Path::new(env!("CARGO_MANIFEST_DIR")).join("dictionaries");
    for target in &ALL {
        let corpus = directory.join(target.name).join("corpus");
        fs::create_dir_all(&corpus)?;
        for (number, input) in crate::inputs(target)?.iter().enumerate() {
            fs::write(corpus.join(format!("seed-{number}")), input)?;
        }

        let mut dictionary = fs::read(dictionaries.join("common.dict"))?;
        let own = dictionaries.join(target.name).with_extension("dict");
        if own.exists() {
            dictionary.extend(fs::read(own)?);
        }
        fs::write(corpus.with_file_name("dictionary"), dictionary)?;
    }
    Ok(())
}
