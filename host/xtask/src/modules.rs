//! Builds the built-in plugins into `target/orlop/`.
//!
//! - `code/<crate>.wasm`: the module of each crate. That of a *bundle* has the code of several plugins, and no manifest
//! - `plugins/<plugin>.wasm`: the whole module of each plugin, for the tests
//! - `embedded/<crate>.zst`: the code, compressed for the binary
//! - `embedded/<crate>/<plugin>.sections`: for a bundle, a module with only the sections that follow its code

mod workspace;

use crate::artifacts::{self, write_compressed, write_if_changed};
use crate::shell::{root, step};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
pub(crate) use workspace::package_args;

/// The directory of the crates' modules.
pub(crate) const CODE: &str = "code";
const PLUGINS: &str = "plugins";
const EMBEDDED: &str = "embedded";

const HEADER: &[u8] = b"\0asm\x01\0\0\0";

/// Builds the plugins, and removes the files of those that no longer exist.
pub(crate) fn build() -> Result<()> {
    step("building the plugins (WebAssembly)");
    let mut output = Output::default();
    for (source, module) in workspace::build()? {
        let code = fs::read(&module).with_context(|| format!("cannot read {}", module.display()))?;
        write_if_changed(&output.file(format!("{CODE}/{}.wasm", source.name))?, &code)?;
        write_compressed(&output.file(format!("{EMBEDDED}/{}.zst", source.name))?, &code)?;

        let members = members(&root().join(source.directory).join("src"))?;
        if members.is_empty() {
            write_if_changed(&output.file(format!("{PLUGINS}/{}.wasm", source.name))?, &code)?;
        }
        for Member { name, sections } in members {
            let embedded = output.file(format!("{EMBEDDED}/{}/{name}.sections", source.name))?;
            write_if_changed(&embedded, &[HEADER, &sections].concat())?;
            write_if_changed(&output.file(format!("{PLUGINS}/{name}.wasm"))?, &[&code, &*sections].concat())?;
        }
    }

    [CODE, PLUGINS, EMBEDDED]
        .iter()
        .try_for_each(|name| output.remove_others(&artifacts::directory().join(name)))
}

/// A plugin in a bundle.
struct Member {
    name: String,
    /// Its source section, which selects it, and its manifest.
    sections: Vec<u8>,
}

/// Returns a member for each Rust module of a crate whose directory has a manifest.
fn members(sources: &Path) -> Result<Vec<Member>> {
    let mut members = Vec::new();
    for entry in fs::read_dir(sources).with_context(|| format!("cannot read {}", sources.display()))? {
        let entry = entry?;
        let manifest = entry.path().join("manifest.json");
        if !manifest.is_file() {
            continue;
        }

        let module = entry.file_name().to_string_lossy().into_owned();
        let mut sections = custom_section("orlop:source", module.as_bytes());
        sections.extend(custom_section("orlop:manifest", &fs::read(manifest)?));
        members.push(Member { name: module.replace('_', "-"), sections });
    }
    Ok(members)
}

fn custom_section(name: &str, data: &[u8]) -> Vec<u8> {
    let body = [&leb128(name.len()), name.as_bytes(), data].concat();
    [vec![0], leb128(body.len()), body].concat()
}

fn leb128(mut value: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
    bytes
}

/// The files of this build.
#[derive(Default)]
struct Output(BTreeSet<PathBuf>);

impl Output {
    /// Adds a file, creates its directory, and returns its path.
    fn file(&mut self, relative: String) -> Result<PathBuf> {
        let path = artifacts::directory().join(relative);
        fs::create_dir_all(path.with_file_name(""))?;
        self.0.insert(path.clone());
        Ok(path)
    }

    /// A plugin that was deleted from the tree must not stay in the binary.
    fn remove_others(&self, directory: &Path) -> Result<()> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                self.remove_others(&entry.path())?;
            } else if !self.0.contains(&entry.path()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}
