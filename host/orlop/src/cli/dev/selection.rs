//! Recognizes that a user has selected a development cluster. Commands that prefer this host's node to `$KUBECONFIG` must
//! not act on that node then.

use crate::cli::DEFAULT_DATA_DIR;
use crate::cli::client::{Kubeconfigs, current_cluster};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The extension of a kubeconfig's cluster entry that marks a development cluster, also in a copy or a merged file.
const EXTENSION: &str = "orlop.dev/development-cluster";

/// A command would act on this host's node instead of on the selected cluster.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum WrongCluster {
    #[error(
        "KUBECONFIG selects the cluster in {}, which no longer exists; to use the node on this host, unset \
         KUBECONFIG or set --data-dir",
        .0.display()
    )]
    Removed(PathBuf),
    #[error(
        "the current context is a development cluster, but this command would use the node in {}; set --data-dir to \
         the directory of the one that you mean",
        .0.display()
    )]
    Ambiguous(PathBuf),
}

/// Marks the only cluster of a kubeconfig as a development cluster.
pub(crate) fn mark(kubeconfig: &mut Value) {
    if let Some(Value::Object(cluster)) = kubeconfig.pointer_mut("/clusters/0/cluster") {
        cluster
            .insert("extensions".to_owned(), json!([{"name": EXTENSION, "extension": {"simulated": true}}]));
    }
}

/// Returns the data directory whose `admin.kubeconfig` is first in `$KUBECONFIG`. It may no longer exist.
pub(crate) fn selected_directory() -> Option<PathBuf> {
    let files = std::env::var_os("KUBECONFIG")?;
    let first = std::env::split_paths(&files).find(|file| file != Path::new(""))?;
    directory_of(&first)
}

/// Returns the data directory of an `admin.kubeconfig`, or of a symbolic link to one.
pub(crate) fn directory_of(kubeconfig: &Path) -> Option<PathBuf> {
    let mut file = std::path::absolute(kubeconfig).ok()?;
    // `canonicalize` would fail while the cluster is stopped.
    if let Ok(target) = file.read_link() {
        file = file.parent()?.join(target);
    }

    file.parent().filter(|_| file.ends_with("admin.kubeconfig")).map(Path::to_owned)
}

/// Fails if the user has access to the data directory `node`, but `kubeconfigs` select a development cluster or what is
/// left of one. `selected` is the result of [`selected_directory`].
pub(in crate::cli) fn protect_node(
    node: &Path,
    kubeconfigs: &Kubeconfigs,
    selected: Option<PathBuf>,
) -> Result<(), WrongCluster> {
    if node.read_dir().is_err() {
        return Ok(());
    }
    // Commands for a node have never needed a valid kubeconfig of the user.
    let Ok(kubeconfig) = kubeconfigs.read() else { return Ok(()) };

    if let Some(cluster) = current_cluster(&kubeconfig) {
        let is_marked = cluster.extensions.iter().flatten().any(|extension| extension.name == EXTENSION);
        return if is_marked { Err(WrongCluster::Ambiguous(node.to_owned())) } else { Ok(()) };
    }

    let is_node =
        |path: &Path| path == DEFAULT_DATA_DIR || path.canonicalize().ok() == node.canonicalize().ok();
    match selected {
        Some(directory) if !is_node(&directory) => Err(WrongCluster::Removed(directory)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_a_development_cluster_blocks_commands_for_the_node() {
        let parent = tempfile::tempdir().unwrap();
        let path = |name: &str| parent.path().join(name);
        let check = |node: &str, file: &str| {
            protect_node(&path(node), &Kubeconfigs::Search(vec![path(file)]), directory_of(&path(file)))
        };

        let mut kubeconfig = json!({
            "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "current-context": "c",
        });
        fs::write(path("admin.kubeconfig"), kubeconfig.to_string()).unwrap();
        mark(&mut kubeconfig);
        fs::write(path("copy"), kubeconfig.to_string()).unwrap();
        fs::create_dir(path("node")).unwrap();
        fs::create_dir(path("recreated")).unwrap();
        fs::write(path("recreated/admin.kubeconfig"), "kind: Config").unwrap();

        assert_eq!(check("node", "copy"), Err(WrongCluster::Ambiguous(path("node"))));
        for name in ["removed", "recreated"] {
            assert_eq!(
                check("node", &format!("{name}/admin.kubeconfig")),
                Err(WrongCluster::Removed(path(name)))
            );
        }
        for file in ["admin.kubeconfig", "node/admin.kubeconfig", "missing"] {
            assert_eq!(check("node", file), Ok(()), "{file}");
        }
        assert_eq!(check("no-node", "copy"), Ok(()));
    }
}
