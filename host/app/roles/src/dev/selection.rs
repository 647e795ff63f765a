//! Recognizes that a user has selected a development cluster. Commands that prefer this host's node to `$KUBECONFIG` must
//! not act on that node then.

use crate::directories::is_dev_cluster;
use crate::flags::DEFAULT_DATA_DIR;
use kube::config::{Cluster, Kubeconfig};
use orlop_kubeconfig::{Kubeconfigs, current_cluster, read};
use serde_json::{Value, json};
use std::fs;
use std::iter::successors;
use std::path::{Path, PathBuf};

/// The extension of a kubeconfig's cluster entry that marks a development cluster, also in a copy or a merged file.
const EXTENSION: &str = "orlop.dev/development-cluster";
/// Starts the names of the entries in a development cluster's own kubeconfig.
pub(crate) const NAME_PREFIX: &str = "orlop-dev-";
const MAX_LINKS: usize = 40;

/// A command would act on this host's node instead of on the selected cluster.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum WrongCluster {
    #[error(
        "KUBECONFIG selects the cluster in {}, which is stopped or no longer exists; to use the node on this host, \
         unset KUBECONFIG or set --data-dir",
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
pub fn mark(kubeconfig: &mut Value) {
    if let Some(Value::Object(cluster)) = kubeconfig.pointer_mut("/clusters/0/cluster") {
        cluster
            .insert("extensions".to_owned(), json!([{"name": EXTENSION, "extension": {"simulated": true}}]));
    }
}

fn is_marked(cluster: &Cluster) -> bool {
    cluster.extensions.iter().flatten().any(|extension| extension.name == EXTENSION)
}

/// Returns the data directory of an `admin.kubeconfig`, or of a symbolic link to one.
pub fn directory_of(kubeconfig: &Path) -> Option<PathBuf> {
    // `canonicalize` would fail while the cluster is stopped.
    let follow = |file: &PathBuf| Some(file.parent()?.join(file.read_link().ok()?));
    let file = successors(std::path::absolute(kubeconfig).ok(), follow).take(MAX_LINKS).last()?;

    file.parent().filter(|_| file.ends_with("admin.kubeconfig")).map(Path::to_owned)
}

/// What a user's kubeconfig files select.
pub struct Selection {
    files: Vec<PathBuf>,
    /// The cluster of the current context, if both exist.
    cluster: Option<Cluster>,
    /// Whether a context without a cluster, or a file that cannot be parsed, refers to a development cluster.
    may_be_dev: bool,
}

impl Selection {
    /// Skips invalid files, because commands for a node do not need the user's kubeconfig.
    pub fn read(kubeconfigs: Kubeconfigs) -> Self {
        let files = match kubeconfigs {
            Kubeconfigs::Explicit(file) => vec![file],
            Kubeconfigs::Search(files) => files,
        };

        let mut merged = Kubeconfig::default();
        let mut hides_dev_cluster = false;
        // A pipe can be read only once, and the command itself may need it.
        for file in files.iter().filter(|file| file.is_file()) {
            match read(file).and_then(|next| Ok(merged.clone().merge(next)?)) {
                Ok(both) => merged = both,
                Err(_) => {
                    hides_dev_cluster |= fs::read_to_string(file).is_ok_and(|text| text.contains(EXTENSION))
                }
            }
        }

        let cluster = current_cluster(&merged).cloned();
        let is_dangling =
            cluster.is_none() && merged.current_context.is_some_and(|name| name.starts_with(NAME_PREFIX));
        Self { files, cluster, may_be_dev: hides_dev_cluster || is_dangling }
    }

    /// Returns the data directory of the development cluster whose own kubeconfig is first, unless another cluster is
    /// current.
    pub fn dev_directory(&self) -> Option<PathBuf> {
        let directory = directory_of(self.files.first()?)?;
        (is_dev_cluster(&directory) && self.cluster.as_ref().is_none_or(is_marked)).then_some(directory)
    }

    /// Fails if the user has access to the data directory `node`, but has selected a development cluster or what is left
    /// of one.
    pub fn protect_node(&self, node: &Path) -> Result<(), WrongCluster> {
        if node.read_dir().is_err() {
            return Ok(());
        }
        if self.may_be_dev {
            return Err(WrongCluster::Ambiguous(node.to_owned()));
        }
        if let Some(cluster) = &self.cluster {
            return if is_marked(cluster) { Err(WrongCluster::Ambiguous(node.to_owned())) } else { Ok(()) };
        }

        let is_node =
            |path: &Path| path == DEFAULT_DATA_DIR || path.canonicalize().ok() == node.canonicalize().ok();
        match self.files.iter().filter_map(|file| directory_of(file)).find(|directory| !is_node(directory)) {
            Some(directory) => Err(WrongCluster::Removed(directory)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_development_cluster_blocks_commands_for_the_node() {
        let parent = tempfile::tempdir().unwrap();
        let path = |name: &str| parent.path().join(name);
        let check = |node: &str, files: &str| {
            Selection::read(Kubeconfigs::Search(files.split(':').map(path).collect()))
                .protect_node(&path(node))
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
        fs::write(path("invalid"), "{[").unwrap();
        fs::write(path("damaged"), format!("{kubeconfig}]")).unwrap();
        fs::write(path("no-context"), "current-context: ''").unwrap();
        fs::write(path("dangling"), "current-context: orlop-dev-0").unwrap();

        for files in ["copy:invalid", "no-context:copy", "damaged", "dangling"] {
            assert_eq!(check("node", files), Err(WrongCluster::Ambiguous(path("node"))), "{files}");
        }
        for name in ["removed", "recreated"] {
            assert_eq!(
                check("node", &format!("missing:{name}/admin.kubeconfig")),
                Err(WrongCluster::Removed(path(name)))
            );
        }
        for file in ["admin.kubeconfig", "node/admin.kubeconfig", "missing"] {
            assert_eq!(check("node", file), Ok(()), "{file}");
        }
        assert_eq!(check("no-node", "copy"), Ok(()));
    }
}
