//! Asks glibc's dynamic loader which files a binary needs, as `ldd` does.

use super::ClientError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

const LOADER: &str = "loader";

/// Returns the path of each library by its soname, and that of the loader as `loader`. Blocks.
pub(super) fn of(binary: &Path) -> Result<BTreeMap<String, PathBuf>, ClientError> {
    // A binary without glibc's loader ignores the variable and runs, so it gets a harmless argument.
    let mut command = Command::new(binary);
    command.arg("--version").env("LD_TRACE_LOADED_OBJECTS", "1");

    let output = command.output().map_err(ClientError::List)?;
    parse(&String::from_utf8_lossy(&output.stdout))
}

fn parse(listing: &str) -> Result<BTreeMap<String, PathBuf>, ClientError> {
    let mut files = BTreeMap::new();
    for line in listing.lines().map(str::trim) {
        let entry = line.rsplit_once(" (0x").map_or(line, |(entry, _address)| entry);
        let (wanted, path) = entry.split_once(" => ").unwrap_or((entry, entry));
        let name = wanted.rsplit('/').next().unwrap_or(wanted);

        if path == "not found" {
            return Err(ClientError::MissingLibrary { name: name.to_owned() });
        }
        // The other entries are the kernel's vDSO, and what the host preloads by its path.
        if name.starts_with("ld-linux") {
            files.insert(LOADER.to_owned(), path.into());
        } else if wanted != path {
            files.insert(name.to_owned(), path.into());
        }
    }

    if files.contains_key(LOADER) { Ok(files) } else { Err(ClientError::NoLoader) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listing_names_the_loader_and_the_libraries() {
        let libraries = "\tlinux-vdso.so.1 (0x7f01)\n\t/opt/preloaded.so (0x7f02)\n\
                         \tlibc.so.6 => /my lib/libc-2.31.so (0x7f03)\n";
        let expected = BTreeMap::from([
            ("libc.so.6".to_owned(), PathBuf::from("/my lib/libc-2.31.so")),
            ("loader".to_owned(), PathBuf::from("/lib/ld-linux-aarch64.so.1")),
        ]);
        for link in ["", "/lib64/ld-linux-aarch64.so.1 => "] {
            let listing = format!("{libraries}\t{link}/lib/ld-linux-aarch64.so.1 (0x7f04)\n");
            assert_eq!(parse(&listing).unwrap(), expected);
        }

        assert!(matches!(parse("orlop 1.0.0\n"), Err(ClientError::NoLoader)));
        assert!(matches!(parse("\tlibm.so.6 => not found\n"), Err(ClientError::MissingLibrary { .. })));
    }
}
