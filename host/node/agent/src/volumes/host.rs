//! `hostPath`: checks the path against its type and creates it if the type says so.

use super::kind::{Context, Kind, Prepared};
use super::mounted::{Access, Place};
use crate::pod::model::spec_of;
use async_trait::async_trait;
use orlop_types::core::v1::{HostPathVolumeSource, Pod};
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// A `hostPath` does not match its type. The messages are the kubelet's.
#[derive(Debug, thiserror::Error)]
enum HostPathError {
    #[error("hostPath type check failed: {cause}: {path}")]
    Io { path: PathBuf, cause: io::Error },
    #[error("hostPath type check failed: {path} is not {expected}")]
    WrongType { path: PathBuf, expected: &'static str },
    #[error("{kind} is an invalid volume type")]
    UnknownType { kind: String },
}

#[async_trait]
impl Kind for HostPathVolumeSource {
    async fn prepare(&self, _cx: &Context<'_>) -> Prepared {
        let (path, kind) = (Path::new(&self.path).to_owned(), self.type_.clone().unwrap_or_default());
        let place = Place { path: path.clone(), access: Access::Writable };
        Ok((place, Box::new(move || prepare(&path, &kind).map_err(io::Error::other))))
    }
}

/// Creates a `hostPath` that was removed while its pod ran, if its type allows that. Returns whether it exists now.
pub(super) async fn create_again(pod: &Pod, volume: &str) -> bool {
    let found = spec_of(pod).volumes.iter().flatten().find(|it| it.name == volume);
    let Some(source) = found.and_then(|volume| volume.host_path.clone()) else { return false };

    let create = move || ensure(&source).is_ok();
    tokio::task::spawn_blocking(create).await.unwrap_or(false)
}

/// As [`prepare`], for a volume's source. Blocks.
pub(super) fn ensure(source: &HostPathVolumeSource) -> io::Result<()> {
    prepare(Path::new(&source.path), source.type_.as_deref().unwrap_or_default()).map_err(io::Error::other)
}

/// Checks `path` against `kind` (`hostPath.type`), creating it for the `…OrCreate` types.
fn prepare(path: &Path, kind: &str) -> Result<(), HostPathError> {
    let meta = match fs::metadata(path) {
        Ok(meta) => Some(meta),
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        Err(e) => return Err(HostPathError::Io { path: path.to_owned(), cause: e }),
    };

    let is = |test: fn(&fs::FileType) -> bool| meta.as_ref().is_some_and(|m| test(&m.file_type()));
    let need = |ok: bool, expected: &'static str| {
        if ok { Ok(()) } else { Err(HostPathError::WrongType { path: path.to_owned(), expected }) }
    };
    match kind {
        "" => {
            // The type is not checked. A missing path becomes a directory, as runtimes have always done.
            if meta.is_none() { create_dir(path) } else { Ok(()) }
        }
        "DirectoryOrCreate" if meta.is_none() => create_dir(path),
        "DirectoryOrCreate" | "Directory" => need(is(fs::FileType::is_dir), "a directory"),
        "FileOrCreate" if meta.is_none() => fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o644)
            .open(path)
            .map(drop)
            .map_err(|e| HostPathError::Io { path: path.to_owned(), cause: e }),
        "FileOrCreate" | "File" => need(is(fs::FileType::is_file), "a file"),
        "Socket" => need(is(fs::FileType::is_socket), "a socket file"),
        "CharDevice" => need(is(fs::FileType::is_char_device), "a character device"),
        "BlockDevice" => need(is(fs::FileType::is_block_device), "a block device"),
        other => Err(HostPathError::UnknownType { kind: other.to_owned() }),
    }
}

fn create_dir(path: &Path) -> Result<(), HostPathError> {
    fs::create_dir_all(path)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o755)))
        .map_err(|e| HostPathError::Io { path: path.to_owned(), cause: e })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("file"), "").unwrap();
        std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
        for (name, kind, ok) in [
            ("file", "File", true),
            ("file", "Directory", false),
            ("none", "File", false),
            ("none", "Directory", false),
            ("new/dir", "DirectoryOrCreate", true),
            ("new/dir", "Directory", true),
            ("made", "FileOrCreate", true),
            ("made", "File", true),
            ("nodir/made", "FileOrCreate", false),
            ("socket", "Socket", true),
            ("file", "Socket", false),
            ("other", "", true),
            ("file", "Nonsense", false),
        ] {
            assert_eq!(prepare(&at(name), kind).is_ok(), ok, "{name} {kind}");
        }
        prepare(Path::new("/dev/null"), "CharDevice").unwrap();
        let error = prepare(&at("file"), "Directory").unwrap_err().to_string();
        assert_eq!(error, format!("hostPath type check failed: {} is not a directory", at("file").display()));
    }
}
