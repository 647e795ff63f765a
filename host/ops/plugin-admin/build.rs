//! Embeds the plugins in `plugins/catalog` and their golden tests as text.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let catalog =
        Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../../../plugins/catalog").canonicalize()?;
    println!("cargo::rerun-if-changed={}", catalog.display());

    let mut entries = String::new();
    for source in files(&catalog, &["py"])? {
        let name = source.file_stem().unwrap_or_default();
        let mut tests = String::new();
        for test in files(&catalog.join("tests").join(name), &["json", "yaml"])? {
            write!(tests, "({:?}, include_str!({test:?})),", test.file_name().unwrap_or_default())?;
        }
        writeln!(
            entries,
            "Entry {{ name: {name:?}, source: include_str!({source:?}), tests: &[{tests}] }},"
        )?;
    }

    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("catalog.rs"), format!("&[{entries}]"))?)
}

/// Lists the files of a directory that have one of the extensions, in order.
fn files(directory: &Path, extensions: &[&str]) -> io::Result<Vec<PathBuf>> {
    if !directory.exists() {
        return Ok(Vec::new());
    }

    let mut paths =
        fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|own| extensions.iter().any(|it| own == *it)));
    paths.sort();
    Ok(paths)
}
