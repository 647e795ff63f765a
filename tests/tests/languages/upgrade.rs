//! `orlop plugin upgrade` on the projects that 0.2.1 has created.

use anyhow::{Result, ensure};
use orlop_tests::author::configure;
use orlop_tests::{repository, succeed};
use std::fs;
use std::process::Command;

#[test]
fn projects_of_an_earlier_release_work_after_an_upgrade() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let archive = repository().join("tests/fixtures/projects/c972697d.tar.gz");
    succeed(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(parent.path()))?;
    let plugin = |command: &str, project: &str| {
        succeed(
            configure(&mut Command::new("orlop"))?.args(["plugin", command, project]).current_dir(&parent),
        )
    };

    for (language, copy) in [("python", "orlop"), ("typescript", "orlop"), ("js", "toolchain"), ("go", "sdk")]
    {
        let project = parent.path().join(language);
        fs::write(project.join(copy).join("notes.txt"), "mine")?;

        let report = plugin("upgrade", language)?;
        ensure!(report.contains(".orlop-backup/1"), "{report}");
        ensure!(project.join(".orlop-backup/1").join(copy).join("notes.txt").exists(), "{language}");
        ensure!(project.join(copy).exists() == (language == "go"), "{language}");

        plugin("build", language)?;
        ensure!(project.join("target/orlop/sample.wasm").exists(), "{language}");
        let report = plugin("upgrade", language)?;
        ensure!(report.contains("already"), "{report}");
    }
    Ok(())
}
