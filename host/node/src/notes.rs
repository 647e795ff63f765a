//! Small files of JSON that are there whole or not at all, after the machine's death too.

use std::io::{self, Write};
use std::path::Path;
use std::{fs, os::unix::fs::OpenOptionsExt};

/// Leaves one that is the same alone. Blocks.
pub(crate) fn write(file: &Path, content: &impl serde::Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(content)?;
    if fs::read(file).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    let fresh = file.with_extension(format!("{:x}", rand::random::<u32>()));
    let mut out = fs::File::options().write(true).create_new(true).mode(0o600).open(&fresh)?;
    let done = out.write_all(&bytes).and_then(|()| out.sync_data()).and_then(|()| fs::rename(&fresh, file));
    done.inspect_err(|_| drop(fs::remove_file(&fresh)))
}

/// `None` where there is none. Blocks.
pub(crate) fn read<T: serde::de::DeserializeOwned>(file: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}
