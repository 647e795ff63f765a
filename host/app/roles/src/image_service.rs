//! Gives `orlop image` access to a node's images: through a socket if the node is running, and otherwise directly.
//!
//! Each connection carries one request and one response, each a line of JSON. Only root can access the socket.

use anyhow::{Context, Result, anyhow, bail};
use orlop_container::cri::{ImageService, ImageSpec};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum size of a request, which holds only a path or a reference.
const MAX_REQUEST: u64 = 64 * 1024;

/// A request about images.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Imports the archive at an absolute path.
    Import(PathBuf),
    /// Pulls an image.
    Pull(String),
    /// Lists all images.
    List,
    /// Removes an image and its tags.
    Remove(String),
}

/// One image, as listed.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedImage {
    pub id: String,
    pub references: Vec<String>,
    /// The size in bytes.
    pub size: u64,
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Response {
    /// The references that were imported, pulled or removed.
    Done(Vec<String>),
    /// All images.
    Images(Vec<ListedImage>),
    /// The error message.
    Failed(String),
}

/// Executes a request on an image service. `pulls` is the directory that records who may run each image.
pub async fn perform(images: &dyn ImageService, pulls: &Path, request: Request) -> Response {
    let adds_images = matches!(request, Request::Import(_) | Request::Pull(_));
    let done = match request {
        Request::Import(path) => images.import_image(path).await,
        Request::Pull(reference) => {
            let spec = ImageSpec { image: reference.clone(), ..ImageSpec::default() };
            images.pull_image(&spec, None).await.map(|_| vec![reference])
        }
        Request::Remove(reference) => {
            let spec = ImageSpec { image: reference.clone(), ..ImageSpec::default() };
            images.remove_image(&spec).await.map(|()| vec![reference])
        }
        Request::List => {
            return match images.list_images(None).await {
                Ok(all) => Response::Images(
                    all.into_iter()
                        .map(|i| ListedImage {
                            id: i.id,
                            references: i.repo_tags.into_iter().chain(i.repo_digests).collect(),
                            size: i.size,
                        })
                        .collect(),
                ),
                Err(error) => Response::Failed(orlop_apimachinery::ErrorChain(&error).to_string()),
            };
        }
    };
    if let Ok(references) = &done
        && adds_images
        && let Err(error) = orlop_node::share_images(images, pulls, references).await
    {
        return Response::Failed(orlop_apimachinery::ErrorChain(&error).to_string());
    }

    match done {
        Ok(references) => Response::Done(references),
        Err(error) => Response::Failed(orlop_apimachinery::ErrorChain(&error).to_string()),
    }
}

/// Serves requests on `socket` until `cancel`.
///
/// # Errors
/// If the socket cannot be created.
pub(crate) fn serve(
    socket: &Path,
    images: Arc<dyn ImageService>,
    pulls: PathBuf,
    tasks: &TaskTracker,
    cancel: &CancellationToken,
) -> Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let context = || format!("cannot create the socket {}", socket.display());
    if let Some(dir) = socket.parent() {
        std::fs::create_dir_all(dir).with_context(context)?;
        std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700)).with_context(context)?;
    }
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(context);
        }
        _ => {}
    }
    let listener = UnixListener::bind(socket).with_context(context)?;
    let (tasks, cancel) = (tasks.clone(), cancel.clone());
    let spawner = tasks.clone();
    tasks.spawn(async move {
        loop {
            let accepted = tokio::select! {
                () = cancel.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let Ok((stream, _)) = accepted else { continue };
            let (images, cancel) = (images.clone(), cancel.clone());
            let pulls = pulls.clone();
            spawner.spawn(async move {
                let answered = tokio::select! {
                    () = cancel.cancelled() => return,
                    answered = answer(stream, images.as_ref(), &pulls) => answered,
                };
                if let Err(error) = answered {
                    tracing::warn!(error = format!("{error:#}"), "cannot handle an image request");
                }
            });
        }
    });
    Ok(())
}

async fn answer(stream: UnixStream, images: &dyn ImageService, pulls: &Path) -> Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut line = String::new();
    BufReader::new(reader.take(MAX_REQUEST)).read_line(&mut line).await?;
    let answer = match serde_json::from_str(&line) {
        Ok(request) => perform(images, pulls, request).await,
        Err(error) => Response::Failed(format!("invalid request: {error}")),
    };
    let mut bytes = serde_json::to_vec(&answer)?;
    bytes.push(b'\n');
    writer.write_all(&bytes).await?;
    Ok(())
}

/// Sends a request to the node behind `socket`. Returns `None` if no node is running.
///
/// # Errors
/// If a node is running but does not respond.
pub async fn ask(socket: &Path, request: &Request) -> Result<Option<Response>> {
    use std::io::ErrorKind::{ConnectionRefused, NotFound, PermissionDenied};
    let stream = match UnixStream::connect(socket).await {
        Ok(stream) => stream,
        Err(error) if matches!(error.kind(), NotFound | ConnectionRefused) => return Ok(None),
        Err(error) if error.kind() == PermissionDenied => {
            bail!("managing images requires root: run it with sudo")
        }
        Err(error) => return Err(anyhow!(error).context(format!("cannot reach {}", socket.display()))),
    };
    let (reader, mut writer) = stream.into_split();
    let mut bytes = serde_json::to_vec(request)?;
    bytes.push(b'\n');
    writer.write_all(&bytes).await?;
    let mut line = String::new();
    BufReader::new(reader).read_line(&mut line).await?;
    Ok(Some(serde_json::from_str(&line).context("the node closed the connection without a response")?))
}
