//! The socket through which `orlop stop` asks a node to stop its pods and exit.
//!
//! The client sends [`REQUEST`]. The node responds with lines of progress, and closes the connection when it is done.

use anyhow::{Context, Result};
use orlop_node::Shutdown;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// The only request. A client that just wants the node's process ID sends nothing.
pub const REQUEST: &[u8] = b"stop-pods\n";

const READ_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Removes its socket when it is dropped.
pub(super) struct Listener {
    /// `None` if another process has the socket. This one then fails with a more specific error.
    bound: Option<(UnixListener, PathBuf)>,
}

impl Listener {
    pub(super) async fn bind(socket: &Path) -> Result<Self> {
        if UnixStream::connect(socket).await.is_ok() {
            return Ok(Self { bound: None });
        }

        let context = || format!("cannot create the socket {}", socket.display());
        if let Some(directory) = socket.parent() {
            fs::DirBuilder::new().recursive(true).mode(0o711).create(directory).with_context(context)?;
        }
        // A killed process has left it behind. If it cannot be removed, binding fails.
        let _ = fs::remove_file(socket);

        let listener = UnixListener::bind(socket).with_context(context)?;
        Ok(Self { bound: Some((listener, socket.to_owned())) })
    }

    /// Waits for a request from root.
    pub(super) async fn accept(&self) -> Request {
        let Some((listener, _)) = &self.bound else { return std::future::pending().await };
        loop {
            let Ok((mut stream, _)) = listener.accept().await else {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            };
            if !stream.peer_cred().is_ok_and(|peer| peer.uid() == 0) {
                continue;
            }

            let mut request = [0; REQUEST.len()];
            let read = tokio::time::timeout(READ_TIMEOUT, stream.read_exact(&mut request)).await;
            if matches!(read, Ok(Ok(_))) && request == REQUEST {
                return Request(stream);
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Some((_, socket)) = &self.bound {
            let _ = fs::remove_file(socket);
            // An empty directory would suggest that containers may be running.
            let _ = socket.parent().map(fs::remove_dir);
        }
    }
}

/// The connection of a client that waits for the pods to stop.
pub(super) struct Request(UnixStream);

impl Request {
    /// Stops the pods, even if the client goes away.
    pub(super) async fn perform(mut self, pods: &Shutdown) {
        let (sender, mut progress) = tokio::sync::mpsc::unbounded_channel();
        let forward = async {
            while let Some(step) = progress.recv().await {
                let _ = self.0.write_all(format!("{step}\n").as_bytes()).await;
            }
            std::future::pending().await
        };

        tokio::select! {
            () = pods.stop_pods(sender) => {}
            () = forward => {}
        }
    }
}
