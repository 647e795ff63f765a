//! `orlop plugin types` and `orlop plugin upgrade`.

use super::Verdict;
use anyhow::Result;
use orlop_plugin_tools::template::types;
use orlop_plugin_tools::template::upgrade::{self, Change};
use std::io::{Write, stdout};
use std::path::Path;

pub(super) fn types(path: &Path) -> Result<Verdict> {
    let written = types::write(path)?;
    for path in &written.paths {
        writeln!(stdout(), "{}", path.display())?;
    }

    if let Some(settings) = written.unconfigured {
        eprintln!(
            r#"note: add "paths": {{"orlop": ["./orlop"]}} to compilerOptions in {}"#,
            settings.display()
        );
    }
    Ok(Verdict::Success)
}

pub(super) fn upgrade(directory: &Path) -> Result<Verdict> {
    let upgraded = upgrade::upgrade(directory)?;
    let Some(backup) = upgraded.backup else {
        writeln!(stdout(), "{} already uses the SDK of this release", directory.display())?;
        return Ok(Verdict::Success);
    };

    for change in upgraded.changes {
        match change {
            Change::Replaced(name) => writeln!(stdout(), "replaced {name}")?,
            Change::World { from, to } => {
                writeln!(
                    stdout(),
                    "changed the world from {from} to {to}; your source may need changes for it"
                )?;
            }
        }
    }

    writeln!(stdout(), "\nThe previous files, with any edits of yours, are in {}.", backup.display())?;
    writeln!(stdout(), "\nNext:\n  orlop plugin test {}", directory.display())?;
    Ok(Verdict::Success)
}
