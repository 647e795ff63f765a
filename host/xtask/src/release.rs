//! `release`: writes all files of a release to one directory, and can upload them to GitHub.
//!
//! Everything that can be checked without the binary is checked before it is built.

mod chart;
mod container;
mod github;
mod sbom;
mod system;

use crate::architecture::Architecture;
use crate::package::{self, Packing, VERSION, remove_directory, write};
use crate::shell::{git, output, root, step, target};
use crate::third_party::{self, Component};
use crate::{dependencies, prerequisites};
use anyhow::{Context, Result, ensure};
use github::Repository;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use system::System;

/// Programs that a minimal Debian lacks, and their packages.
const TOOLS: [(&str, &str); 5] = [
    ("dpkg-deb", "dpkg"),
    ("git", "git"),
    ("readelf", "binutils"),
    ("rpmbuild", "rpm"),
    ("update-ca-certificates", "ca-certificates"),
];

/// The directories that the packages or the binary contain with all their files.
const SHIPPED_DIRECTORIES: [&str; 16] = [
    "docs",
    "host/shared/machinery/src",
    "host/ops/plugin-tools/templates",
    "host/packaging/debian",
    "host/packaging/helm",
    "plugins/catalog",
    "plugins/interpreters/javascript",
    "plugins/interpreters/python",
    "plugins/interpreters/wit",
    "plugins/sdk/rust/src",
    "plugins/sdk/rust-raw/src",
    "policies",
    "plugins/sdk/go",
    "plugins/sdk/python",
    "plugins/sdk/typescript",
    "wit",
];

const ADVISORIES_SKIPPED: &str =
    "warning: --skip-advisories: the dependencies of this release are not checked for security advisories";

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The release's tag. It must match the version, and the working tree must be clean
    #[arg(long, value_name = "vX.Y.Z")]
    tag: Option<String>,
    /// CPU architecture; can be repeated
    #[arg(long, value_enum, default_values_t = [Architecture::HOST])]
    arch: Vec<Architecture>,
    /// Upload the files to a new draft release of the GitHub repository `origin`, with `gh`
    #[arg(long, requires = "tag")]
    publish: bool,
    /// Use this binary instead of building one, with faster compression; no interpreter is added to it
    #[arg(long, value_name = "FILE", conflicts_with = "tag")]
    binary: Option<PathBuf>,
    /// Use profile-guided optimization for this host's architecture. Builds twice, and needs root
    #[arg(long, conflicts_with = "binary")]
    pgo: bool,
    /// Do not check the dependencies against the RustSec advisory database, such as on a host that cannot reach it
    #[arg(long)]
    skip_advisories: bool,
    /// Write to this new directory instead of replacing target/release-files
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// The inputs for one architecture, apart from the binary.
struct Platform {
    arch: Architecture,
    components: Vec<Component>,
    system: System,
}

pub(crate) fn make(args: &Args) -> Result<()> {
    step("checking the release");
    check_args(args)?;
    chart::check_version()?;
    prerequisites::programs(&TOOLS.map(|(program, package)| (program.to_owned(), package.to_owned())))?;
    let commit = checked_commit(args.tag.as_deref())?;
    let changelog = fs::read_to_string(root().join("CHANGELOG.md"))?;
    let notes = notes(&changelog, VERSION)
        .with_context(|| format!("CHANGELOG.md has no text under `## {VERSION}`"))?;

    let repository = args.publish.then(Repository::origin).transpose()?;
    if let Some(repository) = &repository {
        repository.check(&commit)?;
    }

    if args.skip_advisories {
        eprintln!("{ADVISORIES_SKIPPED}");
    } else {
        dependencies::check_advisories()?;
    }

    let mut platforms = Vec::new();
    for &arch in args.arch.iter().collect::<BTreeSet<_>>() {
        arch.install_tools()?;
        platforms.push(Platform {
            arch,
            components: third_party::collect(arch)?,
            system: System::find(arch)?,
        });
    }

    // The directory gets its name only when it is complete.
    let out = std::path::absolute(args.out.clone().unwrap_or_else(|| target().join("release-files")))?;
    let partial = out.with_added_extension("orlop-partial");
    if args.out.is_none() {
        remove_directory(&out)?;
    }
    remove_directory(&partial)?;
    write(&partial.join("RELEASE-NOTES.md"), &notes)?;
    package::document_sdk()?;
    for platform in platforms {
        build(args, platform, &commit, &partial)?;
    }

    ensure!(
        args.tag.is_none() || checked_commit(args.tag.as_deref())? == commit,
        "HEAD changed during the build; run the command again"
    );
    let sums = output(Command::new("sha256sum").args(file_names(&partial)?).current_dir(&partial))?;
    write(&partial.join("SHA256SUMS"), &sums)?;
    fs::rename(&partial, &out).with_context(|| format!("cannot create {}", out.display()))?;

    let files: Vec<_> = file_names(&out)?.iter().map(|name| out.join(name)).collect();
    for file in &files {
        println!("{}", file.display());
    }
    if args.skip_advisories {
        // The first warning has scrolled away during the build.
        eprintln!("{ADVISORIES_SKIPPED}");
    }
    repository.map_or(Ok(()), |repository| repository.publish(&notes, &files))
}

/// Writes only the image and the chart. The image has no third-party notices, so it must not be distributed.
pub(crate) fn make_test_chart(binary: &Path, out: &Path) -> Result<()> {
    let out = std::path::absolute(out)?;
    let packing = Packing::new(Architecture::HOST, &out, true)?;
    packing.gather_binary(binary, "This image is for tests. Do not distribute it.\n")?;

    container::write_archive(&packing, &System::find(Architecture::HOST)?, "test")?;
    chart::write_archive(&packing, &out)?;
    remove_directory(&packing.work())
}

fn check_args(args: &Args) -> Result<()> {
    if let Some(tag) = &args.tag {
        ensure!(
            tag == github::TAG,
            "the tag {tag} does not match the version in Cargo.toml; expected {}",
            github::TAG
        );
    }
    if let Some(out) = &args.out {
        ensure!(
            !out.exists() && out.file_name().is_some(),
            "--out must be a new directory, not {}",
            out.display()
        );
    }
    if let Some(binary) = &args.binary {
        ensure!(binary.is_file(), "--binary: {} is not a file", binary.display());
        ensure!(args.arch.len() == 1, "--binary allows only one --arch");
    }
    ensure!(!args.pgo || args.arch.contains(&Architecture::HOST), "--pgo cannot cross-compile");
    Ok(())
}

/// Returns the commit of HEAD. A tag need not exist yet, so that a release can be tried before it is tagged.
fn checked_commit(tag: Option<&str>) -> Result<String> {
    let head = output(git().args(["rev-parse", "HEAD"]))?.trim().to_owned();
    let Some(tag) = tag else { return Ok(head) };

    let changes = output(git().args(["status", "--porcelain", "--untracked-files=normal"]))?;
    ensure!(
        changes.is_empty(),
        "--tag needs a clean working tree; commit or remove these changes:\n{changes}"
    );

    let ignored = output(git().args(["ls-files", "--others", "--"]).args(SHIPPED_DIRECTORIES))?;
    ensure!(
        ignored.is_empty(),
        "git ignores these files, but the release would contain them; move or remove them:\n{ignored}"
    );

    let existing = output(git().args(["tag", "--list", tag]))?;
    let at_head = output(git().args(["tag", "--list", tag, "--points-at=HEAD"]))?;
    ensure!(existing == at_head, "the tag {tag} is not at HEAD; run `git checkout {tag}`");
    Ok(head)
}

fn build(args: &Args, platform: Platform, commit: &str, out: &Path) -> Result<()> {
    let Platform { arch, mut components, system } = platform;
    let notices = third_party::notices(&components);
    let packing = Packing::new(arch, out, args.binary.is_some())?;

    let binary = match &args.binary {
        Some(binary) => binary.clone(),
        None => package::build(arch, args.pgo && arch == Architecture::HOST)?,
    };
    packing.gather(&binary, &notices)?;

    step("building the container image");
    container::write_archive(&packing, &system, commit)?;
    chart::write_archive(&packing, out)?;
    components.extend(system.components);
    write(&packing.file("cdx.json"), &sbom::render(&packing, &components, commit)?)?;
    write(&packing.file("notices.txt"), &notices)?;
    packing.pack().map(drop)
}

/// The changelog's section for `version`, without its heading.
fn notes(changelog: &str, version: &str) -> Option<String> {
    let section =
        changelog.split("\n## ").find_map(|section| section.strip_prefix(&format!("{version}\n")))?.trim();
    (!section.is_empty()).then(|| format!("{section}\n"))
}

fn file_names(directory: &Path) -> Result<BTreeSet<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notes_are_one_section_of_the_changelog() {
        let changelog = "# Changelog\n\n## 1.2.10\n\n## 1.2.1\n\nNew.\n\n### Fixes\n\n## 1.2.0\n\nOld.\n";
        assert_eq!(notes(changelog, "1.2.1").unwrap(), "New.\n\n### Fixes\n");
        assert_eq!(notes(changelog, "1.2.10"), None);
        assert_eq!(notes(changelog, "1.3.0"), None);
    }
}
