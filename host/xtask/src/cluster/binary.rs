//! The binary that the cluster runs, and the link through which the user's shell finds it.

use crate::artifacts::{self, Profile};
use crate::tools;
use anyhow::{Context, Result};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{self, Path, PathBuf};

/// Builds the binary, makes it the `orlop` in [`tools::bin`], and returns its path.
pub(super) fn build(profile: Profile) -> Result<PathBuf> {
    artifacts::build(profile)?;
    let binary = path::absolute(artifacts::binary(profile))?;
    select(&binary, &link()?)?;
    Ok(binary)
}

/// Returns the line that says which build the cluster runs.
pub(super) const fn describe(profile: Profile) -> &'static str {
    match profile {
        Profile::Dev => {
            "development, not for measurements or production; `cargo xtask up --release` optimizes it"
        }
        Profile::Release => "release",
    }
}

/// Returns a binary that can remove the cluster, and builds one only if there is none.
pub(super) fn for_reset() -> Result<PathBuf> {
    let link = link()?;
    if link.is_file() { Ok(link) } else { build(Profile::Dev) }
}

fn link() -> Result<PathBuf> {
    Ok(tools::bin()?.join("orlop"))
}

/// Points `link` at `binary`.
fn select(binary: &Path, link: &Path) -> Result<()> {
    fs::create_dir_all(link.with_file_name(""))?;
    if link.is_symlink() {
        fs::remove_file(link)?;
    }
    symlink(binary, link).with_context(|| format!("cannot create {}", link.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{in_namespaces, sh};

    #[test]
    fn the_path_finds_the_selected_build() {
        in_namespaces(|| {
            let link = Path::new("/run/tools/bin/orlop");
            for name in ["debug", "release"] {
                sh(&format!("mkdir -p /run/{name}; cd /run/{name}; echo echo {name} >orlop; chmod +x orlop"));
                select(&Path::new("/run").join(name).join("orlop"), link).unwrap();

                assert_eq!(sh("PATH=/run/tools/bin orlop").trim(), name);
            }
        });
    }
}
