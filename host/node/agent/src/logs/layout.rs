//! Container logs where log shippers read them: `ROOT/pods/NAMESPACE_POD_UID/CONTAINER/N.log`, and a symlink for each
//! container in `ROOT/containers`. The root is `/var/log` by default.
//!
//! Other nodes or a kubelet may use the same root, so nothing there is removed because it is unknown. Each pod has an
//! *entry* in the node's own `logs` directory, and only what an entry leads to is removed. An entry is one of:
//!
//! - a symlink to the pod's directory below the root;
//! - a directory with the logs, as release 0.1 made it. [`publish`] moves it below the root. If that is another file
//!   system it is bind-mounted there instead, and the symlink [`MOUNTED_AT`] inside it records where.

use crate::config::NodeConfig;
use crate::volumes::{layout, teardown};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

const MOUNTED_AT: &str = ".mounted-at";
/// The longest file name, without `.log`.
const MAX_LINK_NAME: usize = 251;

/// The pod's directory below the root, if it has one.
fn published(entry: &Path) -> Option<PathBuf> {
    let target = fs::read_link(entry).or_else(|_| fs::read_link(entry.join(MOUNTED_AT))).ok()?;
    (target.file_name() == entry.file_name()).then_some(target)
}

fn links_dir(published: &Path) -> Option<PathBuf> {
    Some(published.parent()?.with_file_name("containers"))
}

/// Returns the directory that a pod's logs are written to. If the root cannot be used, that is the entry itself.
/// Idempotent; blocks.
pub(crate) fn publish(config: &NodeConfig, entry: &Path) -> PathBuf {
    try_publish(&config.log_root, entry).unwrap_or_else(|error| {
        tracing::warn!(
            %error,
            root = %config.log_root.display(),
            path = %entry.display(),
            "log shippers will not find this pod's logs; check --container-log-root"
        );
        if entry.is_symlink() && !entry.is_dir() {
            // The runtime creates a directory in its place, or reports why it cannot.
            let _ = fs::remove_file(entry);
        }
        entry.to_owned()
    })
}

fn try_publish(root: &Path, entry: &Path) -> io::Result<PathBuf> {
    let name = entry.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    let target = published(entry).unwrap_or_else(|| root.join("pods").join(name));
    if let Some((pods, links)) = target.parent().zip(links_dir(&target)) {
        orlop_durable::create_dir_all(links, 0o755)?;
        orlop_durable::create_dir_all(pods, 0o750)?;
    }
    if entry.is_dir() && !entry.is_symlink() {
        return migrate(entry, &target).map(|moved| if moved { target } else { entry.to_owned() });
    }
    layout::record(entry, &target)?;
    fs::create_dir_all(&target)?;
    Ok(target)
}

/// Returns whether the directory was moved. Running containers keep writing, and their old path stays valid.
fn migrate(entry: &Path, target: &Path) -> io::Result<bool> {
    if target.is_symlink() {
        // An earlier attempt was interrupted.
        fs::remove_file(target)?;
    }
    // The symlink points to itself until the two change places, which is atomic.
    if symlink(target, target).is_ok() {
        if renameat2(AT_FDCWD, entry, AT_FDCWD, target, RenameFlags::RENAME_EXCHANGE).is_ok() {
            return Ok(true);
        }
        fs::remove_file(target)?;
    }
    layout::record(&entry.join(MOUNTED_AT), target)?;
    layout::mirror(entry, target).map(|()| false)
}

/// [`publish`] for every pod that has logs. Blocks.
pub(crate) fn publish_all(config: &NodeConfig) {
    for entry in fs::read_dir(&config.log_dir).into_iter().flatten().flatten() {
        publish(config, &entry.path());
    }
}

/// One container's symlink in `ROOT/containers`.
pub(crate) struct ContainerLink {
    link: PathBuf,
    log: PathBuf,
}

impl ContainerLink {
    /// `None` if the pod's logs are not below the root.
    pub(crate) fn new(entry: &Path, container: &str, attempt: u32, id: &str) -> Option<Self> {
        let directory = published(entry)?;
        let mut parts = directory.file_name()?.to_str()?.split('_');
        let (namespace, pod) = (parts.next()?, parts.next()?);
        let name: String =
            format!("{pod}_{namespace}_{container}-{id}").chars().take(MAX_LINK_NAME).collect();
        Some(Self {
            link: links_dir(&directory)?.join(name + ".log"),
            log: directory.join(crate::container::config::log_path(container, attempt)),
        })
    }

    fn exists(&self) -> bool {
        fs::read_link(&self.link).is_ok_and(|target| target == self.log)
    }

    /// Creates the symlink if the container has a log. A failure is logged: the container runs without it.
    pub(crate) fn create(&self) {
        if self.exists() || !super::files::exists(&self.log) {
            return;
        }
        // A truncated name may be that of the container before.
        let _ = fs::remove_file(&self.link);
        if let Err(error) = symlink(&self.log, &self.link) {
            tracing::warn!(%error, path = %self.link.display(), "cannot create the symlink to a container's log");
        }
    }

    /// If this fails, the symlink is removed with its pod.
    pub(crate) fn remove(&self) {
        if self.exists() {
            let _ = fs::remove_file(&self.link);
        }
    }
}

/// Removes a pod's logs and the symlinks to them, and its entry last. Idempotent; blocks.
pub(crate) fn remove(entry: &Path) -> io::Result<()> {
    if let Some(directory) = published(entry) {
        let links = links_dir(&directory).and_then(|links| fs::read_dir(links).ok());
        for link in links.into_iter().flatten().flatten().map(|link| link.path()) {
            if fs::read_link(&link).is_ok_and(|log| log.starts_with(&directory)) {
                orlop_container::tree::remove(&link)?;
            }
        }
        teardown::remove_tree(&directory)?;
    }
    teardown::remove_tree(entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn node(dir: &Path, name: &str) -> NodeConfig {
        let mut config = NodeConfig::new(name, "192.0.2.1".parse().unwrap(), dir.join(name));
        config.log_root = dir.join("log");
        fs::create_dir_all(&config.log_dir).unwrap();
        config
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
        entries.map(|name| name.into_string().unwrap()).collect()
    }

    #[test]
    fn nodes_that_share_the_root_remove_only_their_own_logs() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("log");
        for name in ["a", "b"] {
            let config = node(dir.path(), name);
            let entry = config.pod_log_dir("shop", "web", name);
            let directory = publish(&config, &entry);
            assert_eq!(directory, root.join(format!("pods/shop_web_{name}")));
            fs::create_dir(directory.join("c")).unwrap();
            fs::write(directory.join("c/0.log"), name).unwrap();
            ContainerLink::new(&entry, "c", 0, name).unwrap().create();
        }
        crate::remove_pod_files(&dir.path().join("a")).unwrap();
        assert_eq!(names(&root.join("pods")), ["shop_web_b"]);
        assert_eq!(names(&root.join("containers")), ["web_shop_c-b.log"]);
        assert_eq!(fs::read_to_string(root.join("containers/web_shop_c-b.log")).unwrap(), "b");
    }

    #[test]
    fn logs_of_the_first_release_move_while_they_are_written() {
        for other_file_system in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let config = node(dir.path(), "a");
            if other_file_system {
                crate::volumes::memory::mount_at(&config.log_root, 1 << 20).unwrap();
            }
            let entry = config.pod_log_dir("shop", "web", "u");
            fs::create_dir_all(entry.join("c")).unwrap();
            let mut log = fs::File::create(entry.join("c/0.log")).unwrap();
            log.write_all(b"before ").unwrap();
            publish_all(&config);
            publish_all(&config);
            log.write_all(b"after").unwrap();
            assert_eq!(entry.is_symlink(), !other_file_system);
            ContainerLink::new(&entry, "c", 0, "1").unwrap().create();
            for path in [entry.join("c/0.log"), config.log_root.join("containers/web_shop_c-1.log")] {
                assert_eq!(fs::read_to_string(path).unwrap(), "before after");
            }
            remove(&entry).unwrap();
            for directory in
                [config.log_dir, config.log_root.join("pods"), config.log_root.join("containers")]
            {
                assert!(names(&directory).is_empty(), "{directory:?}");
            }
            teardown::remove_tree(&config.log_root).unwrap();
        }
    }

    #[test]
    fn an_unusable_root_leaves_the_logs_in_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let config = node(dir.path(), "a");
        fs::write(&config.log_root, "").unwrap();
        let entry = config.pod_log_dir("shop", "web", "u");
        assert_eq!(publish(&config, &entry), entry);
        assert!(ContainerLink::new(&entry, "c", 0, "1").is_none());
    }
}
