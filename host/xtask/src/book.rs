//! `book`: builds the manual into a static site with mdBook, and checks links with lychee.
//!
//! The pages are written for the repository, and have no mdBook syntax. The site has the repository's layout, and
//! includes the source files that the pages link to, so it needs neither a network nor a public repository.

mod contents;
mod links;
mod pages;

use crate::shell::{git, output, root, run, step, target};
use crate::tools::Tool;
use anyhow::{Context, Result, ensure};
use contents::Contents;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

const MDBOOK: Tool = Tool::new("mdbook", "0.5.2");
const LYCHEE: Tool = Tool::new("lychee", "0.23.0");

/// Checks the links and anchors of all Markdown files, and that the manual's index lists every page.
pub(crate) fn check() -> Result<()> {
    let mut lychee = lychee()?;
    step("checking the links");

    let files = repository_files()?;
    Contents::read()?.ensure_complete(&files)?;

    let status =
        lychee.args(files.iter().filter(|file| is_markdown(file))).status().context("cannot run lychee")?;
    ensure!(status.success(), "the link check failed; fix the links that are listed above");
    Ok(())
}

/// Builds the site, and prints the path of its first page.
pub(crate) fn build() -> Result<()> {
    check()?;
    let mdbook = MDBOOK.install_or_compile()?;

    step("building the site");
    let book = path::absolute(target())?.join("book");
    write_sources(&book)?;
    render(&mdbook, &book)?;

    // mdBook has its own rules for anchors. The error page's links depend on where the site is served.
    step("checking the site's links");
    let site = book.join("site");
    run(lychee()?.args(["--no-ignore", "--extensions=html", r"--exclude-path=/404\.html$"]).arg(&site))?;

    println!("{}", site.join("index.html").display());
    Ok(())
}

fn write_sources(book: &Path) -> Result<()> {
    crate::package::remove_directory(book)?;

    let contents = Contents::read()?;
    let source_files = pages::write(&contents.pages, &repository_files()?, &book.join("src"))?;
    fs::write(book.join("src/SUMMARY.md"), contents.summary + &contents::source_tree(&source_files))?;

    // Source files would crowd the manual out of the search results.
    let mut config = include_str!("book/book.toml").to_owned();
    for page in source_files.values() {
        writeln!(config, "chapter.{}.enable = false", serde_json::to_string(page)?)?;
    }
    fs::write(book.join("book.toml"), config)?;
    Ok(fs::write(book.join("manual.css"), include_str!("book/manual.css"))?)
}

/// Treats mdBook's warnings as errors, because it only warns when it takes text such as `<DIR>` for HTML.
fn render(mdbook: &Path, book: &Path) -> Result<()> {
    let mut command = Command::new(mdbook);
    command.arg("build").arg(book).env("MDBOOK_LOG", "warn");
    let result = command.output().with_context(|| format!("cannot run {}", mdbook.display()))?;

    let log = String::from_utf8_lossy(&result.stderr);
    ensure!(result.status.success(), "mdBook failed:\n{log}");
    ensure!(
        log.is_empty(),
        "mdBook printed warnings; if one is about text such as <DIR>, put it in backticks:\n{log}"
    );
    Ok(())
}

fn lychee() -> Result<Command> {
    let mut command = Command::new(LYCHEE.install_or_compile()?);
    command.current_dir(root()).args(["--offline", "--include-fragments", "--no-progress"]);
    Ok(command)
}

/// Lists the files that git does not ignore, relative to the root.
pub(crate) fn repository_files() -> Result<BTreeSet<PathBuf>> {
    let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let listing = output(git().args(arguments)).or_else(|_| {
        // A source archive has no repository, but an empty one is enough to apply the `.gitignore` files.
        let empty = path::absolute(target())?.join("empty.git");
        output(git().args(["init", "--bare"]).arg(&empty))?;
        output(git().arg("--git-dir").arg(empty).arg("--work-tree=.").args(arguments))
    })?;
    Ok(listing.split_terminator('\0').map(PathBuf::from).filter(|file| root().join(file).exists()).collect())
}

fn is_markdown(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(root().join(file)).with_context(|| format!("cannot read {}", file.display()))
}
