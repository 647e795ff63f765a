//! Reports a project's messages, and its plugin's log.

use super::WriteLine;
use crate::{Session, format_error, streams};
use futures::StreamExt;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Starts each line with the name of the project's directory.
#[derive(Clone)]
pub(super) struct Output {
    label: String,
    write_line: WriteLine,
}

impl Output {
    pub(super) fn new(project: &Path, write_line: WriteLine) -> Self {
        Self { label: project.file_name().unwrap_or_default().to_string_lossy().into_owned(), write_line }
    }

    pub(super) async fn print(&self, message: &str) {
        (self.write_line)(format!("[{}] {message}", self.label)).await;
    }

    pub(super) async fn error(&self, error: &anyhow::Error) {
        self.print(&format!("error: {}", format_error(error))).await;
    }

    /// Prints a plugin's log from its beginning, until the future is dropped.
    pub(super) async fn follow_log(self, session: Session, name: String) {
        let mut tail = usize::MAX;
        loop {
            if let Ok(lines) = streams::log_lines(&session, &name, tail, true).await {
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
