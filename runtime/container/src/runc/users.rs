//! Runs containers in their pod's user namespace.
//!
//! Images and volumes use ID-mapped mounts. On disk, a file is owned by the user that the container sees, regardless of
//! the pod's ID range. All calls block.

use super::mounts;
use crate::cri::{Result, RuntimeError, USERS};
use serde_json::{Value, json};
use std::ffi::CString;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// The mounts of one container.
pub(crate) struct Mapped {
    directory: PathBuf,
    namespace: String,
    first: u32,
}

impl Mapped {
    /// Creates a directory that the pod's root user can traverse, because runc mounts as that user. `init` is a process
    /// in the namespace.
    pub(crate) fn new(all: &Path, id: &str, init: i32, first: u32) -> Result<Self> {
        let directory = all.join(id);
        let make = || {
            fs::create_dir_all(&directory)?;
            fs::set_permissions(all, Permissions::from_mode(0o711))?;
            fs::set_permissions(&directory, Permissions::from_mode(0o710))?;
            chown(&directory, None, Some(first))
        };
        make().map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))?;
        Ok(Self { directory, namespace: format!("/proc/{init}/ns/user"), first })
    }

    /// Calls `overlay` with ID-mapped layers, after making the pod's root user the owner of `upper`.
    pub(crate) fn root(
        &self,
        layers: &Path,
        upper: &Path,
        overlay: impl FnOnce(&Path) -> Result<()>,
    ) -> Result<()> {
        chown(upper, Some(self.first), Some(self.first))
            .map_err(|e| RuntimeError::io("set the owner of the container's root directory", e))?;
        let layers = self.bind(layers, "layers", true)?;
        overlay(&layers).and(mounts::unmount(&layers))
    }

    /// Updates an OCI specification so that the container joins the namespace.
    pub(crate) fn apply(&self, spec: &mut Value) -> Result<()> {
        let path = |value: &Value| PathBuf::from(value.as_str().unwrap_or_default());
        spec["root"]["path"] = json!(self.bind(&path(&spec["root"]["path"]), "rootfs", false)?);
        let binds =
            spec["mounts"].as_array_mut().into_iter().flatten().filter(|mount| mount["type"] == "bind");
        for (number, mount) in binds.enumerate() {
            let source = path(&mount["source"]);
            // This is an image volume. The kernel cannot ID-map an overlay, so its files belong to `nobody`.
            let is_overlay = nix::sys::statfs::statfs(&source)
                .is_ok_and(|s| s.filesystem_type() == nix::sys::statfs::OVERLAYFS_SUPER_MAGIC);
            mount["source"] = json!(self.bind(&source, &number.to_string(), !is_overlay)?);
        }
        let linux = &mut spec["linux"];
        linux["uidMappings"] = json!([{"containerID": 0, "hostID": self.first, "size": USERS}]);
        linux["gidMappings"] = linux["uidMappings"].clone();
        if let Some(namespaces) = linux["namespaces"].as_array_mut() {
            namespaces.push(json!({"type": "user", "path": self.namespace}));
        }
        Ok(())
    }

    fn bind(&self, source: &Path, name: &str, mapped: bool) -> Result<PathBuf> {
        let target = self.directory.join(name);
        let mount = || {
            if source.is_dir() {
                fs::create_dir(&target)?
            } else {
                fs::write(&target, b"")?
            }
            bind(source, &target, mapped.then(|| File::open(&self.namespace)).transpose()?)
        };
        mount().map_err(|e| {
            let what = format!(
                "mount {} for a pod with hostUsers false, whose volumes need a file system that supports ID-mapped mounts",
                source.display()
            );
            RuntimeError::io(what, e)
        })?;
        Ok(target)
    }
}

/// Unmounts and removes one container's directory, without descending into its mounts. Idempotent.
pub(crate) fn unmount(directory: &Path) -> Result<()> {
    let remove = |path: &Path| match fs::remove_file(path).or_else(|_| fs::remove_dir(path)) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            Err(RuntimeError::io(format!("remove {}", path.display()), e))
        }
        _ => Ok(()),
    };
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        mounts::unmount(&entry.path())?;
        remove(&entry.path())?;
    }
    remove(directory)
}

#[expect(unsafe_code, reason = "nix has none of the three calls")]
fn bind(source: &Path, target: &Path, namespace: Option<File>) -> io::Result<()> {
    let text = |path: &Path| CString::new(path.as_os_str().as_encoded_bytes());
    let (source, target) = (text(source)?, text(target)?);
    let done = |result: libc::c_long| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
    let attributes = libc::mount_attr {
        attr_set: if namespace.is_some() { libc::MOUNT_ATTR_IDMAP } else { 0 },
        attr_clr: 0,
        // Unmounting the copy must not propagate to the mounts in the original.
        propagation: libc::MS_SLAVE as _,
        userns_fd: namespace.as_ref().map_or(0, |file| file.as_raw_fd().unsigned_abs().into()),
    };
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | libc::AT_RECURSIVE.unsigned_abs();
    // SAFETY: all pointers are to values that outlive the calls, and the descriptor is new and nobody else's.
    unsafe {
        let tree = done(libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, source.as_ptr(), flags))?;
        let tree = OwnedFd::from_raw_fd(tree as _);
        let (fd, itself) = (tree.as_raw_fd(), c"".as_ptr());
        let all = libc::AT_EMPTY_PATH | libc::AT_RECURSIVE;
        done(libc::syscall(
            libc::SYS_mount_setattr,
            fd,
            itself,
            all,
            &raw const attributes,
            size_of_val(&attributes),
        ))?;
        done(libc::syscall(
            libc::SYS_move_mount,
            fd,
            itself,
            libc::AT_FDCWD,
            target.as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH,
        ))?;
    }
    Ok(())
}
