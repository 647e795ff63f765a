//! Runs the code blocks of the operating and batch guides.
//!
//! A *scenario* is a shell script that creates hosts, prepares what a page assumes, runs the page's blocks, and checks
//! their effect. `guides/scenario.sh` has its functions. It names a block `PAGE#ANCHOR`, such as `backups#volumes`, and
//! further blocks below the same heading `PAGE#ANCHOR.2` and so on.
//!
//! The hosts have their own processes and system directories, and their network is connected to nothing. Commands can
//! therefore use the default paths and the addresses in the pages.

use crate::kubectl::FAST_START;
use crate::markdown::{self, Block};
use crate::{ANY_DISK, artifact, binary, capture, plugin_cache, repository};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// The cgroups of pods do not disappear with the namespaces. The name of a pod's log directory ends with its UID.
const REMOVE_CGROUPS: &str = r#"
for pod in hosts/*/var/log/pods/*_*; do
    [ ! -d "$pod" ] || find /sys/fs/cgroup -depth -type d -path "*/pod${pod##*_}*" -delete
done"#;

/// All blocks of the guides, by name.
///
/// # Errors
/// Fails if a page cannot be read.
pub fn blocks() -> Result<BTreeMap<String, Block>> {
    let docs = repository().join("docs");
    let mut blocks = BTreeMap::new();
    for entry in fs::read_dir(docs.join("operating"))?.chain(fs::read_dir(docs.join("batch"))?) {
        let path = entry?.path();
        let page = path.file_stem().unwrap_or_default().display();

        for block in markdown::blocks(&fs::read_to_string(&path)?) {
            let section = format!("{page}#{}", block.anchor);
            let earlier =
                blocks.keys().filter(|name: &&String| name.split('.').next() == Some(&section)).count();
            let name = if earlier == 0 { section } else { format!("{section}.{}", earlier + 1) };
            blocks.insert(name, block);
        }
    }
    Ok(blocks)
}

/// The names of the blocks that a scenario uses.
pub fn blocks_in(scenario: &str) -> impl Iterator<Item = &str> {
    let words = scenario.split(|c: char| !c.is_alphanumeric() && !"#-.".contains(c));
    words.filter(|word| word.trim_matches('#').contains('#'))
}

/// Runs a scenario. Its working directory starts with `files`, given as names and contents.
///
/// # Errors
/// Fails if the scenario fails, or leaves out a line of a block that it names.
pub fn run(scenario: &str, files: &[(&str, Vec<u8>)]) -> Result<()> {
    let temporary = tempfile::Builder::new().prefix("orlop-test-").tempdir()?;
    let directory = temporary.path();
    for part in ["blocks", "used", "work"] {
        fs::create_dir(directory.join(part))?;
    }

    let blocks = blocks()?;
    for (name, block) in &blocks {
        fs::write(directory.join("blocks").join(name), block.lines.join("\n") + "\n")?;
    }
    for (name, contents) in files {
        fs::write(directory.join("work").join(name), contents)?;
    }
    fs::write(directory.join("scenario"), scenario)?;

    let status = isolated_shell(directory)?.status()?;
    capture(Command::new("sh").args(["-c", REMOVE_CGROUPS]).current_dir(directory))?;
    ensure!(status.success(), "the scenario failed; see its output");

    for name in blocks_in(scenario) {
        let used = fs::read_to_string(directory.join("used").join(name))
            .with_context(|| format!("{name} was not run"))?;
        for line in &blocks.get(name).with_context(|| format!("no guide has {name}"))?.lines {
            let is_command = !line.is_empty() && !line.starts_with('#');
            ensure!(!is_command || used.lines().any(|used| used == line), "{name}: `{line}` was not run");
        }
    }
    Ok(())
}

fn isolated_shell(directory: &Path) -> Result<Command> {
    let mut command = Command::new("setpriv");
    command
        .args(["--pdeathsig=KILL", "unshare", "--net", "--uts", "--mount-proc", "--pid", "--kill-child"])
        .args(["bash", "-c", include_str!("guides/scenario.sh")])
        .current_dir(directory)
        .stdin(Stdio::null())
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("ANY_DISK", ANY_DISK)
        .env("KUBECTL_SETTINGS", FAST_START.map(|(name, value)| format!("{name}={value}")).join(" "))
        .env("BINARY", binary()?.canonicalize()?)
        .env("IMAGE", artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?)
        .env("PLUGIN_CACHE", plugin_cache()?)
        .env("REPOSITORY", repository());
    Ok(command)
}
