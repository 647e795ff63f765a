//! `orlop image import --all-nodes`.

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use orlop_client::transfer::{MAX_PART, Operation, Transfer};
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_types::core::v1::Node;
use std::path::Path;
use tokio::io::AsyncReadExt;

/// How many nodes receive the archive at a time.
const CONCURRENCY: usize = 4;

/// Imports an archive on the selected nodes. A node that fails does not stop the others.
pub(super) async fn import(client: &HttpsClient, file: &Path, label_selector: String) -> Result<()> {
    let metadata = file.metadata().with_context(|| format!("cannot read {}", file.display()))?;
    ensure!(metadata.is_file(), "{} is not a regular file; save the archive to one first", file.display());

    let nodes =
        Api::<Node>::all(client).undecoded().list_matching(&ListOptions::labels(label_selector)).await;
    let nodes = nodes.context("cannot list the nodes")?;
    ensure!(!nodes.is_empty(), "no node matches; see `kubectl get nodes --show-labels`");

    let each =
        futures::stream::iter(&nodes).map(async |node| (node.name(), send(client, node.name(), file).await));
    let (mut results, mut failed) = (each.buffer_unordered(CONCURRENCY), Vec::new());
    while let Some((node, result)) = results.next().await {
        match result {
            Ok(references) => println!("{node}: {references}"),
            Err(error) => {
                eprintln!("{node}: error: {}", format!("{error:#}").replace(char::is_control, " "));
                failed.push(node);
            }
        }
    }
    ensure!(
        failed.is_empty(),
        "the import failed on {} of {} nodes; to retry only those, add --selector 'kubernetes.io/hostname in ({})'",
        failed.len(),
        nodes.len(),
        failed.join(",")
    );
    Ok(())
}

async fn send(client: &HttpsClient, node: &str, path: &Path) -> Result<String> {
    let unreadable = || format!("cannot read {}", path.display());
    let mut file = tokio::fs::File::open(path).await.with_context(unreadable)?;
    let (mut transfer, mut part) =
        (Transfer::start(client, node, &Operation::ImportImages).await?, Vec::with_capacity(MAX_PART));
    while file.read_buf(&mut part).await.with_context(unreadable)? > 0 {
        transfer.send(&part).await?;
        part.clear();
    }
    Ok(transfer.finish().await?)
}
