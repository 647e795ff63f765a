//! Writes a project's messages, and its plugin's log, to standard error.

use crate::plugin::{format_error, streams};
use crate::terminal::printable;
use futures::StreamExt;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Starts each line with the name of the project's directory.
#[derive(Clone)]
pub(super) struct Output {
    label: String,
}

impl Output {
    pub(super) fn new(project: &Path) -> Self {
        Self { label: project.file_name().unwrap_or_default().to_string_lossy().into_owned() }
    }

    /// Prints one line. A reader that is slow or gone does not affect the cluster, which shares this runtime.
    pub(super) async fn print(&self, message: &str) {
        let line = printable(&format!("[{}] {message}", self.label)) + "\n";
        let mut stderr = tokio::io::stderr();
        let _ = stderr.write_all(line.as_bytes()).await;
        let _ = stderr.flush().await;
    }

    pub(super) async fn error(&self, error: &anyhow::Error) {
        self.print(&format!("error: {}", format_error(error))).await;
    }

    /// Prints a plugin's log from its beginning, until the future is dropped.
    pub(super) async fn follow_log(self, client: kube::Client, name: String) {
        let mut tail = usize::MAX;
        loop {
            if let Ok(lines) = streams::log_lines(client.clone(), &name, tail, true).await {
                tail = 0;
                let mut lines = pin!(lines);
                while let Some(Ok(line)) = lines.next().await {
                    self.print(&line).await;
                }
            }
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
    }
}
