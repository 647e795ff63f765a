//! Verifies the engine's table lists. The engine writes their checksums but never checks them.
//!
//! Each keyspace has a file `current`: the number of its list (8 bytes), XXH3-128 of that list (16), and a zero.

use crate::directory::{OpenError, corrupt};
use std::fs;
use std::path::Path;
use xxhash_rust::xxh3::xxh3_128;

/// Checks the database `name` in `directory`.
pub(crate) fn check(directory: &Path, name: &str) -> Result<(), OpenError> {
    let keyspaces = fs::read_dir(directory.join(name).join("keyspaces")).into_iter().flatten().flatten();
    match keyspaces.map(|keyspace| keyspace.path()).find(|keyspace| !is_sound(keyspace)) {
        Some(keyspace) => {
            Err(corrupt(directory, format!("the list of tables in {} is damaged", keyspace.display())))
        }
        None => Ok(()),
    }
}

fn is_sound(keyspace: &Path) -> bool {
    let Ok(current) = fs::read(keyspace.join("current")) else {
        // The engine removes such a keyspace, assuming that its creation was interrupted.
        return fs::read_dir(keyspace.join("tables")).into_iter().flatten().next().is_none();
    };
    let Some((number, rest)) = current.split_first_chunk() else { return false };
    let list = fs::read(keyspace.join(format!("v{}", u64::from_le_bytes(*number))));
    list.is_ok_and(|list| rest.starts_with(&xxh3_128(&list).to_le_bytes()))
}
