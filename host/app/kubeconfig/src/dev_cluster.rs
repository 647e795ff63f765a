//! Recognizes the kubeconfig of a development cluster.

use crate::document;
use kube::config::Cluster;
use serde_json::{Value, json};
use std::iter::successors;
use std::path::{Path, PathBuf};

/// The last sentence of an error that finds no cluster, or no root for a node.
pub const HINT: &str = "To try Orlop without root or an existing cluster, run `orlop dev`";

/// The extension of a cluster entry that marks a development cluster, also in a copy or a merged file.
const EXTENSION: &str = "orlop.dev/development-cluster";
const MAX_LINKS: usize = 40;

/// Marks the only cluster of a kubeconfig as a development cluster.
pub fn mark(kubeconfig: &mut Value) {
    if let Some(Value::Object(cluster)) = kubeconfig.pointer_mut("/clusters/0/cluster") {
        cluster
            .insert("extensions".to_owned(), json!([{"name": EXTENSION, "extension": {"simulated": true}}]));
    }
}

#[must_use]
pub fn is_marked(cluster: &Cluster) -> bool {
    cluster.extensions.iter().flatten().any(|extension| extension.name == EXTENSION)
}

/// Whether something listens on the cluster's port on this host.
pub(crate) fn is_running(cluster: &document::Cluster) -> bool {
    let address = cluster.server.as_ref().and_then(|url| url.strip_prefix("https://")?.parse().ok());
    address.is_some_and(|it: std::net::SocketAddr| {
        it.ip().is_loopback() && std::net::TcpStream::connect(it).is_ok()
    })
}

pub(crate) fn has_mark(cluster: &document::Cluster) -> bool {
    cluster.extensions.iter().any(|extension| extension.name == EXTENSION)
}

/// Returns the data directory of an `admin.kubeconfig`, or of a symbolic link to one.
#[must_use]
pub fn directory_of(kubeconfig: &Path) -> Option<PathBuf> {
    // `canonicalize` would fail while the cluster is stopped.
    let follow = |file: &PathBuf| Some(file.parent()?.join(file.read_link().ok()?));
    let file = successors(std::path::absolute(kubeconfig).ok(), follow).take(MAX_LINKS).last()?;

    file.parent().filter(|_| file.ends_with("admin.kubeconfig")).map(Path::to_owned)
}
