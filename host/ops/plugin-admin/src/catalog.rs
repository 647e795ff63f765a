//! The ready plugins in `plugins/catalog`, which `build.rs` embeds.

use crate::Session;
use anyhow::{Context, Result, bail, ensure};
use orlop_plugin::Manifest;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

pub static CATALOG: &[Entry] = include!(concat!(env!("OUT_DIR"), "/catalog.rs"));

/// A plugin of the catalog.
pub struct Entry {
    pub name: &'static str,
    source: &'static str,
    /// The names and contents of the files of its golden tests.
    tests: &'static [(&'static str, &'static str)],
}

impl Entry {
    pub fn find(name: &str) -> Result<&'static Self> {
        CATALOG
            .iter()
            .find(|entry| entry.name == name)
            .with_context(|| format!("{name} is not in the catalog"))
    }

    fn docstring(&self) -> &'static str {
        self.source.split(r#"""""#).nth(1).unwrap_or_default().trim()
    }

    pub fn summary(&self) -> &'static str {
        self.docstring().lines().next().unwrap_or_default()
    }

    /// Fails if the plugin needs a configuration and the Plugin `name` has none to keep. The cluster would refuse it
    /// too, but only after its object was created. Without `connect`, the plugin counts as new.
    pub async fn check_without_config(
        &self,
        manifest: &Manifest,
        name: Option<&str>,
        connect: Option<impl Future<Output = Result<Session>>>,
    ) -> Result<()> {
        let required = manifest.config_schema.as_ref().and_then(|schema| schema["required"][0].as_str());
        let Some(setting) = required else { return Ok(()) };

        if let Some(connect) = connect
            && connect.await?.plugins().get_opt(name.unwrap_or(self.name)).await?.is_some()
        {
            return Ok(());
        }
        bail!("{} needs --config with the setting `{setting}`\n\n{}", self.name, self.docstring())
    }

    /// Writes the source and the tests, and returns the path of the source.
    pub fn copy(&self, directory: &Path) -> Result<PathBuf> {
        let source = directory.join(format!("{}.py", self.name));
        let tests = directory.join("tests").join(self.name);
        for path in [&source, &tests] {
            let exists = path.symlink_metadata().is_ok();
            ensure!(
                !exists,
                "{} already exists; move it, or pass another directory with --in",
                path.display()
            );
        }

        fs::create_dir_all(&tests).with_context(|| format!("cannot create {}", tests.display()))?;
        for (name, text) in self.tests {
            create(&tests.join(name), text)?;
        }
        create(&source, self.source)?;
        Ok(source)
    }
}

fn create(path: &Path, text: &str) -> Result<()> {
    let written = File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_plugin_has_a_summary_and_tests() {
        for entry in CATALOG {
            assert!(entry.source.starts_with(r#"""""#) && entry.summary().ends_with('.'), "{}", entry.name);
            assert!(entry.tests.iter().any(|(name, _)| name.ends_with(".expected.json")), "{}", entry.name);
        }
    }

    #[test]
    fn a_copy_writes_nothing_if_the_source_or_the_tests_exist() {
        let entry = Entry::find("no-latest").unwrap();
        for (existing, absent) in [("no-latest.py", "tests/no-latest"), ("tests/no-latest", "no-latest.py")] {
            let directory = tempfile::tempdir().unwrap();
            let path = |name: &str| directory.path().join(name);
            fs::create_dir(path("tests")).unwrap();
            fs::write(path(existing), "mine").unwrap();

            let error = entry.copy(directory.path()).unwrap_err().to_string();
            assert!(error.contains(existing), "{error}");
            assert_eq!(fs::read_to_string(path(existing)).unwrap(), "mine");
            assert!(!path(absent).exists());
        }
    }
}
