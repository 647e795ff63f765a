//! The configuration files with which a machine would start once it has its new settings.

use crate::error::{Error, Result};
use crate::file::Wanted;
use crate::machine::Machine;
use crate::ssh::quote;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A machine's configuration file and its drop-ins.
pub struct Configuration {
    /// The path of the main file, which need not exist.
    pub main: PathBuf,
    /// Contents by path. It may include unrelated files.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Configuration {
    pub(crate) async fn fetch(machine: &Machine<'_>) -> Result<Self> {
        let flag = machine.wanted.flags.iter().find_map(|flag| flag.strip_prefix("--config="));
        let output = machine.run(&format!("print_configuration {}", quote(flag.unwrap_or_default()))).await?;
        Self::parse(&output, &machine.wanted).ok_or(Error::InvalidConfigurationListing)
    }

    fn parse(output: &str, wanted: &Wanted) -> Option<Self> {
        let mut lines = output.lines();
        let main = lines.next()?.into();

        let mut files = BTreeMap::new();
        for line in lines {
            let (contents, path) = line.split_once(' ')?;
            files.insert(path.into(), hex::decode(contents).ok()?);
        }
        for (path, text) in &wanted.files {
            files.insert(Path::new("/etc/orlop").join(path), text.clone().into_bytes());
        }
        Some(Self { main, files })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_files_replace_those_of_the_host() {
        let wanted = Wanted { files: [("c.yaml".to_owned(), "new".to_owned())].into(), ..Wanted::default() };
        let output = "/etc/orlop/c.yaml\n61 /etc/orlop/c.yaml\n62 /etc/orlop/c.yaml.d/a b.yaml\n /etc/orlop/c.yaml.d/z.yaml";
        let files = Configuration::parse(output, &wanted).unwrap().files;
        assert_eq!(Vec::from_iter(files.into_values()), [&b"new"[..], b"b", b""]);
    }
}
