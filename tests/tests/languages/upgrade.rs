//! `orlop plugin upgrade` on the projects that the previous release has created.

use anyhow::{Result, ensure};
use orlop_tests::author::configure;
use orlop_tests::{repository, succeed};
use std::fs;
use std::process::Command;

#[test]
fn projects_of_the_previous_release_work_before_and_after_an_upgrade() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let archive = repository().join("tests/fixtures/projects/b2a961a0.tar.gz");
    succeed(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(parent.path()))?;
    let plugin = |command: &str, project: &str, expected: &str| -> Result<()> {
        let report = succeed(
            configure(&mut Command::new("orlop"))?.args(["plugin", command, project]).current_dir(&parent),
        )?;
        ensure!(report.contains(expected), "{command} {project}: {report}");
        Ok(())
    };

    for (language, copy) in [("c", Some("wit")), ("go", Some("sdk")), ("python", None)] {
        let project = parent.path().join(language);
        plugin("test", language, "1 passed, 0 failed")?;

        if let Some(copy) = copy {
            fs::write(project.join(copy).join("notes.txt"), "mine")?;
            plugin("upgrade", language, ".orlop-backup/1")?;
            ensure!(project.join(".orlop-backup/1").join(copy).join("notes.txt").exists(), "{language}");
            ensure!(!project.join(copy).join("notes.txt").exists(), "{language}");

            plugin("test", language, "1 passed, 0 failed")?;
        }
        plugin("upgrade", language, "already")?;
    }
    Ok(())
}
