//! Combines the logs and recordings of the replicas.

use super::client::{Client, DiagnosticsError, TIMEOUT, failed};
use futures::future::join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use orlop_plugin_set::denials;
use orlop_plugin_set::monitor::peers::{self, Lines, MasterLog};
use std::io;
use std::time::Duration;

impl Client {
    /// Streams a plugin's log. With several replicas, each line names its replica.
    ///
    /// # Errors
    /// Fails if no replica responds with a log.
    pub async fn log(&self, plugin: &str, tail: usize, follow: bool) -> Result<Lines, DiagnosticsError> {
        self.merged(plugin, "", tail, follow).await
    }

    /// Streams the requests that a policy has recently denied or warned about, as [`denials::Denials::lines`] gives them.
    ///
    /// # Errors
    /// Fails if no replica responds.
    pub async fn denials(&self, plugin: &str) -> Result<Lines, DiagnosticsError> {
        self.merged(plugin, &format!("{}=true&", denials::PARAMETER), denials::MAX_RECENT, false).await
    }

    /// `prefix` is the start of the query.
    async fn merged(
        &self,
        plugin: &str,
        prefix: &str,
        tail: usize,
        follow: bool,
    ) -> Result<Lines, DiagnosticsError> {
        if let [only] = self.replicas.as_slice() {
            return self
                .open(only, plugin, format!("{prefix}tailLines={tail}&follow={follow}"))
                .await
                .map_err(failed(only));
        }

        let reads = self.replicas.iter().map(|replica| {
            MasterLog::read(replica.name.clone(), tail, follow, move |query| {
                self.open(replica, plugin, format!("{prefix}{query}"))
            })
        });
        let mut logs = join_all(reads).await;
        if logs.iter().all(|log| log.stored.is_err())
            && let Some((log, replica)) = logs.pop().zip(self.replicas.last())
        {
            log.stored.map_err(failed(replica))?;
        }

        let merged = peers::merge(logs, tail, "replica");
        Ok(merged.map(|line| Ok(String::from_utf8_lossy(&line).trim_end().to_owned())).boxed())
    }

    /// Records a plugin on all replicas, because admission requests reach any of them and the leader can change. The
    /// limits apply to each replica. An error in the stream ends only the calls of that replica.
    ///
    /// # Errors
    /// Fails if no replica starts a recording.
    pub async fn record(
        &self,
        plugin: &str,
        seconds: u64,
        calls: u64,
    ) -> Result<BoxStream<'static, Result<String, DiagnosticsError>>, DiagnosticsError> {
        let count = self.replicas.len() as u64;
        let starts = self.replicas.iter().zip(0..).map(|(replica, index)| async move {
            let lines = self.open(replica, plugin, format!("seconds={seconds}&calls={calls}")).await;
            let mut lines =
                until_failure(lines.map_err(failed(replica))?, Duration::from_secs(seconds) + TIMEOUT);

            let header = lines.next().await.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
            let entries = lines.map_ok(move |line| renumber(&line, index, count).unwrap_or(line));
            Ok((header.map_err(failed(replica))?, entries.map_err(failed(replica))))
        });

        let mut header = None;
        let mut recordings = Vec::new();
        let mut errors = Vec::new();
        for started in join_all(starts).await {
            match started {
                Ok((line, entries)) => {
                    header = Some(Ok(line));
                    recordings.push(entries);
                }
                Err(error) => errors.push(error),
            }
        }
        if let Some(error) = errors.pop_if(|_| recordings.is_empty()) {
            return Err(error);
        }

        let start = errors.into_iter().map(Err).chain(header);
        Ok(stream::iter(start).chain(stream::select_all(recordings)).boxed())
    }
}

/// Ends a stream after its first error. A replica whose node has failed only falls silent, so that is an error too.
fn until_failure(lines: Lines, max_silence: Duration) -> Lines {
    let next = move |mut lines: Lines| async move {
        let line = tokio::time::timeout(max_silence, lines.try_next()).await??;
        Ok(line.map(|line| (line, lines)))
    };
    stream::try_unfold(lines, next).boxed()
}

/// Makes the instance numbers of replica `index` distinct from those of the others, and keeps the rest of the entry
/// byte for byte. Returns `None` for an entry without an instance.
fn renumber(entry: &str, index: u64, replicas: u64) -> Option<String> {
    const KEY: &str = r#"{"instance":"#;

    let (start, rest) = entry.split_once(KEY)?;
    let (instance, rest) = rest.split_once(',')?;
    let instance = instance.parse::<u64>().ok()?.checked_mul(replicas)?.checked_add(index)?;
    Some(format!("{start}{KEY}{instance},{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_plugin_set::record::{Call, Entry, Outcome};
    use serde_json::json;

    fn entries(instance: u64) -> [String; 2] {
        let config = json!({"instance": 7, "other": 0});
        let call = Call::Reconcile { request: String::new() };
        let called =
            Entry::Called { instance, call, outcome: Outcome::Answer(config.clone()), seed: None, now: None };
        let opened = Entry::Opened { instance, digest: String::new(), config };
        [opened, called].map(|entry| serde_json::to_string(&entry).unwrap())
    }

    #[test]
    fn the_instances_of_two_replicas_get_different_numbers() {
        for (instance, replica, expected) in [(0, 0, 0), (0, 1, 1), (1, 0, 2), (1, 1, 3)] {
            assert_eq!(
                entries(instance).map(|entry| renumber(&entry, replica, 2).unwrap()),
                entries(expected)
            );
        }
    }
}
