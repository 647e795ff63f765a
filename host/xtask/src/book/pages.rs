//! Writes the book's pages: those of the manual, and one for each file and directory that is reachable from them.

use super::{is_markdown, links, read};
use crate::shell::root;
use anyhow::{Context, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

/// How the site shows a path of the repository.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Markdown,
    Directory,
    Code,
    /// An image or another binary file, which is copied.
    Asset,
}

impl Kind {
    fn of(path: &Path) -> Self {
        if root().join(path).is_dir() {
            Self::Directory
        } else if is_markdown(path) {
            Self::Markdown
        } else if path.extension().is_some_and(|extension| extension == "svg") || read(path).is_err() {
            Self::Asset
        } else {
            Self::Code
        }
    }

    fn path_in_book(self, path: &Path) -> PathBuf {
        match self {
            Self::Directory => path.join("index.md"),
            Self::Code => path.with_added_extension("md"),
            Self::Markdown | Self::Asset => path.to_owned(),
        }
    }
}

/// Writes the `manual` to `output`, with those `files` that it leads to. Returns the page of each added path.
pub(super) fn write(
    manual: &BTreeSet<PathBuf>,
    files: &BTreeSet<PathBuf>,
    output: &Path,
) -> Result<BTreeMap<PathBuf, PathBuf>> {
    let paths: BTreeSet<&Path> =
        files.iter().flat_map(|file| file.ancestors()).filter(|path| path.parent().is_some()).collect();
    let mut seen = manual.clone();
    let mut pending = Vec::from_iter(manual.clone());
    let mut added = BTreeMap::new();

    while let Some(path) = pending.pop() {
        let kind = Kind::of(&path);
        let page = kind.path_in_book(&path);
        let follow = |destination: &str| {
            let linked =
                links::resolve(&page, destination).filter(|linked| paths.contains(linked.as_path()))?;
            if seen.insert(linked.clone()) {
                pending.push(linked.clone());
            }
            let to_root = "../".repeat(page.iter().count() - 1);
            Some(format!("{to_root}{}", Kind::of(&linked).path_in_book(&linked).display()))
        };

        let bytes = match kind {
            Kind::Markdown => links::rewrite(&read(&path)?, follow).into_bytes(),
            Kind::Directory => links::rewrite(&directory_page(&path, &paths)?, follow).into_bytes(),
            Kind::Code => code_page(&path, &read(&path)?).into_bytes(),
            Kind::Asset => {
                fs::read(root().join(&path)).with_context(|| format!("cannot read {}", path.display()))?
            }
        };
        let file = output.join(&page);
        fs::create_dir_all(file.with_file_name(""))?;
        fs::write(&file, bytes).with_context(|| format!("cannot write {}", file.display()))?;

        if kind != Kind::Asset && !manual.contains(&path) {
            added.insert(path, page);
        }
    }
    Ok(added)
}

/// Returns a directory's README, if it has one, and a list of its entries.
fn directory_page(directory: &Path, paths: &BTreeSet<&Path>) -> Result<String> {
    let readme = directory.join("README.md");
    let mut page = if paths.contains(readme.as_path()) { read(&readme)? + "\n#" } else { String::new() };
    writeln!(page, "# `{}/`\n", directory.display())?;

    for entry in paths.iter().filter(|path| path.parent() == Some(directory) && **path != readme) {
        let name = entry.file_name().unwrap_or_default().to_string_lossy();
        // Many web servers refuse to serve hidden files.
        if !name.starts_with('.') {
            writeln!(page, "- [`{name}`]({name})")?;
        }
    }
    Ok(page)
}

fn code_page(path: &Path, code: &str) -> String {
    let longest_backticks = code.split(|c| c != '`').map(str::len).max().unwrap_or_default();
    let fence = "`".repeat(longest_backticks.max(2) + 1);
    let language = path.extension().unwrap_or_default().display();
    format!("# `{}`\n\n{fence}{language}\n{}\n{fence}\n", path.display(), code.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_cannot_close_its_fence() {
        assert_eq!(code_page(Path::new("a/b.rs"), "```\n"), "# `a/b.rs`\n\n````rs\n```\n````\n");
    }
}
