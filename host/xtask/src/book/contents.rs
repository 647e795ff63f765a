//! Derives mdBook's `SUMMARY.md` from the manual's index, which is the only table of contents.
//!
//! Each `##` heading starts a part. A table row whose first cell has no link is a group. A page appears at its first
//! link in a table, with its own title.

use super::{is_markdown, links, read};
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};

const HOME: &str = "README.md";
const INDEX: &str = "docs/README.md";

pub(super) struct Contents {
    pub(super) summary: String,
    /// The listed pages, relative to the repository's root.
    pub(super) pages: BTreeSet<PathBuf>,
}

impl Contents {
    pub(super) fn read() -> Result<Self> {
        Self::parse(&read(Path::new(INDEX))?)
    }

    fn parse(index: &str) -> Result<Self> {
        let mut contents = Self {
            summary: format!("[Introduction]({HOME})\n[Contents]({INDEX})\n"),
            pages: [HOME, INDEX].map(PathBuf::from).into(),
        };

        for line in index.lines() {
            if let Some(part) = line.strip_prefix("## ") {
                writeln!(contents.summary, "\n# {part}\n")?;
            } else if let Some(row) = line.strip_prefix('|') {
                contents.add_row(row)?;
            }
        }
        Ok(contents)
    }

    fn add_row(&mut self, row: &str) -> Result<()> {
        let mut group = row.split('|').next().filter(|cell| !cell.contains("]("));
        let indent = if group.is_some() { "  " } else { "" };

        for page in links::destinations(row).filter_map(|link| links::resolve(Path::new(INDEX), link)) {
            if !is_markdown(&page) || !self.pages.insert(page.clone()) {
                continue;
            }
            if let Some(group) = group.take() {
                writeln!(self.summary, "- [{}]()", group.trim())?;
            }
            writeln!(self.summary, "{indent}- [{}]({})", title(&page)?, page.display())?;
        }
        Ok(())
    }

    /// Fails if one of `files` is a page in `docs` that the index does not list.
    pub(super) fn ensure_complete(&self, files: &BTreeSet<PathBuf>) -> Result<()> {
        let missing: Vec<_> = files
            .difference(&self.pages)
            .filter(|file| file.starts_with("docs") && is_markdown(file))
            .map(|file| file.to_string_lossy())
            .collect();
        ensure!(missing.is_empty(), "add these pages to a table in {INDEX}: {}", missing.join(", "));
        Ok(())
    }
}

fn title(page: &Path) -> Result<String> {
    let title = read(page)?.lines().find_map(|line| line.strip_prefix("# ")).map(str::to_owned);
    title.with_context(|| format!("{} has no title; start it with a `#` heading", page.display()))
}

/// Returns the last part of the summary: a tree of source files and directories, given the page of each.
pub(super) fn source_tree(pages: &BTreeMap<PathBuf, PathBuf>) -> String {
    let mut tree = "\n# Source files\n\n".to_owned();
    for path in pages.keys().flat_map(|path| path.ancestors()).collect::<BTreeSet<_>>() {
        let Some(name) = path.file_name() else { continue };
        let indent = "  ".repeat(path.iter().count() - 1);
        let page = pages.get(path).cloned().unwrap_or_default();
        tree += &format!("{indent}- [`{}`](<{}>)\n", name.display(), page.display());
    }
    tree
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "## Part\n| Page | Contents |\n|---|---|\n| [a](architecture.md#b) | c |\n\
                          | Group | [d](../CHANGELOG.md), [again](architecture.md), [e](../wit) |\n";

    #[test]
    fn headings_become_parts_and_rows_become_groups() {
        let summary = Contents::parse(SAMPLE).unwrap().summary;
        let expected =
            "# Part\n\n- [Architecture](docs/architecture.md)\n- [Group]()\n  - [Changelog](CHANGELOG.md)\n";
        assert!(summary.ends_with(expected), "{summary}");
    }

    #[test]
    fn a_page_that_the_index_lacks_is_an_error() {
        let files =
            ["docs/architecture.md", "docs/new.md", "docs/new.png", "wit/README.md"].map(PathBuf::from);
        let error = Contents::parse(SAMPLE).unwrap().ensure_complete(&files.into()).unwrap_err();
        assert_eq!(error.to_string(), "add these pages to a table in docs/README.md: docs/new.md");
    }
}
