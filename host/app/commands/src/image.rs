//! `orlop image`.

mod all_nodes;

use super::{ApiAccess, Directories, Effect, Output, terminal};
use anyhow::{Context, Result, bail};
use clap::Subcommand;
use orlop_container::{RemoteConfig, RemoteRuntime, RuncConfig, RuncRuntime, RuntimeError};
use orlop_node::Eviction;
use orlop_roles::directories::Layout;
use orlop_roles::driver::{self, Driver};
use orlop_roles::image_service::{self, ListedImage, Request, Response};
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long to wait for a node that has locked the image store but is not responding yet.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Subcommand, Debug)]
pub(crate) enum ImageCommand {
    /// Import images from an OCI layout or `docker save` archive, optionally compressed with gzip or zstd
    #[command(mut_arg("kubeconfig", |arg| arg.requires("all_nodes")), mut_arg("context", |arg| arg.requires("all_nodes")))]
    Import {
        /// Archive to import
        file: PathBuf,
        /// Send the archive to every node, through the API server
        #[arg(long)]
        all_nodes: bool,
        /// Send it only to the nodes with these labels, such as kubernetes.io/arch=arm64
        #[arg(long, short = 'l', value_name = "SELECTOR", requires = "all_nodes")]
        selector: Option<String>,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// Pull an image from its registry
    Pull {
        /// Image reference, such as `docker.io/library/busybox:latest`
        reference: String,
        #[command(flatten)]
        directories: Directories,
    },
    /// List the images on this node
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        directories: Directories,
    },
    /// Remove an image and all its tags
    #[command(visible_alias = "rm")]
    Remove {
        /// Image reference or ID
        reference: String,
        #[command(flatten)]
        directories: Directories,
    },
}

/// Runs the command through the running node, or directly on the data directory if the node is stopped.
pub(crate) fn run(command: ImageCommand) -> Result<()> {
    let (request, data) = match &command {
        ImageCommand::Import { file, all_nodes: true, selector, api } => {
            let selector = selector.clone().unwrap_or_default();
            return api.run(Effect::Change, async |client| all_nodes::import(&client, file, selector).await);
        }
        ImageCommand::Import { file, api, .. } => {
            let file =
                std::fs::canonicalize(file).with_context(|| format!("cannot read {}", file.display()))?;
            (Request::Import(file), api.data_dir())
        }
        ImageCommand::Pull { reference, directories } => {
            (Request::Pull(reference.clone()), &*directories.data_dir)
        }
        ImageCommand::List { directories, .. } => (Request::List, &*directories.data_dir),
        ImageCommand::Remove { reference, directories } => {
            (Request::Remove(reference.clone()), &*directories.data_dir)
        }
    };

    let layout = Layout::new(data)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    match (runtime.block_on(answer(&layout, request))?, command) {
        (Response::Images(images), ImageCommand::List { output, .. }) => {
            output.print(&json!({"items": images}), || print(&images))
        }
        (Response::Images(images), _) => print(&images),
        (Response::Done(references), _) => {
            terminal::print(&String::from_iter(references.iter().map(|it| format!("{it}\n"))))
        }
        (Response::Failed(why), _) => bail!("{why}"),
    }
}

/// Sends the request to the running node, or executes it here if there is none. Waits for a node that is starting or
/// stopping, which holds the lock but does not respond.
async fn answer(layout: &Layout, request: Request) -> Result<Response> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(answer) = image_service::ask(&layout.image_socket(), &request).await? {
            return Ok(answer);
        }

        // The flags of a stopped node are unknown, so only a margin stays free.
        let reserve = Eviction { thresholds: Vec::new(), ..Eviction::default() }.image_reserve();
        if let Driver::Remote(socket) = Driver::choose(None, layout).await? {
            let images =
                RemoteRuntime::open(RemoteConfig { reserve, ..driver::remote(&socket, layout) }).await?;
            return Ok(image_service::perform(images.as_ref(), &layout.image_pulls(), request).await);
        }
        let mut config = RuncConfig::new(layout.containers(), layout.run(), layout.programs());
        config.registries = orlop_roles::flags::runtime::registries(layout);
        config.reserve = reserve;
        match RuncRuntime::open(config).await {
            Ok(images) => return Ok(image_service::perform(&images, &layout.image_pulls(), request).await),
            Err(RuntimeError::FailedPrecondition(_)) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Err(error) => return Err(error).context("cannot open the image store"),
        }
    }
}

fn print(images: &[ListedImage]) -> Result<()> {
    println!("{:<60} {:<15} {:>10}", "REFERENCE", "ID", "SIZE");
    for image in images {
        let id = image.id.trim_start_matches("sha256:");
        let id = id.get(..12).unwrap_or(id);
        let names: &[String] = if image.references.is_empty() { &[String::new()] } else { &image.references };
        for name in names {
            println!("{name:<60} {id:<15} {:>6.1} MiB", image.size as f64 / f64::from(1 << 20));
        }
    }
    Ok(())
}
