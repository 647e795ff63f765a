//! Serves the API server's log and recording requests from the monitor. A request for a log can ask for the plugin's
//! recent [`denials`] instead.

use super::peers::{self, MasterLog, Query};
use super::{Limit, LogLines, Monitor, Recorded};
use crate::masters::{Master, Masters};
use crate::{PluginSets, denials};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use orlop_apimachinery::Status;
use orlop_client::plugin_streams::PluginStreams;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The maximum duration of a recording.
const MAX_SECONDS: u64 = 3600;

/// The monitor as the API server's stream provider.
pub struct MonitorStreams {
    pub monitor: Arc<Monitor>,
    pub masters: Masters,
    pub sets: PluginSets,
    /// The credentials for reading the logs of other masters.
    pub kubeconfig: PathBuf,
}

impl MonitorStreams {
    fn local_log(&self, plugin: &str, tail: usize, follow: bool) -> BoxStream<'static, Bytes> {
        let next = |mut lines: LogLines| async move { lines.next().await.map(|line| (line, lines)) };
        stream::unfold(self.monitor.lines(plugin, tail, follow), next).boxed()
    }

    fn local_denials(&self, plugin: &str, tail: usize) -> BoxStream<'static, Bytes> {
        let set = self.sets.borrow().clone();
        let running = set.plugins.get(plugin).or_else(|| set.candidates.get(plugin).map(|it| &it.plugin));

        let mut lines = running.map(|plugin| plugin.metrics.denials.lines()).unwrap_or_default();
        lines.drain(..lines.len().saturating_sub(tail));
        stream::iter(lines).map(Bytes::from).boxed()
    }

    fn local(&self, query: &Query, follow: bool) -> BoxStream<'static, Bytes> {
        if query.denials {
            self.local_denials(&query.plugin, query.tail)
        } else {
            self.local_log(&query.plugin, query.tail, follow)
        }
    }

    fn cluster_log(&self, query: Query, others: Vec<Master>) -> BoxStream<'static, Bytes> {
        let text = |line: Bytes| String::from_utf8_lossy(&line).trim_end().to_owned();
        let coming = query.follow.then(|| self.local_log(&query.plugin, 0, true).map(text).map(Ok).boxed());
        let stored = self.local(&query, false).map(text).boxed();
        let master = self.masters.identity().to_owned();

        let merged = async move {
            let mut logs = futures::future::join_all(others.iter().map(|other| query.send(other))).await;
            let stored = Ok(stored.collect().await);
            logs.push(MasterLog { master, stored, coming });
            peers::merge(logs, query.tail, "master")
        };
        stream::once(merged).flatten().boxed()
    }
}

/// A parameter, or its default.
fn number(parameters: &BTreeMap<String, String>, name: &str, default: u64) -> Result<u64, Status> {
    match parameters.get(name) {
        None => Ok(default),
        Some(text) => text
            .parse()
            .map_err(|_| Status::bad_request(format!("{name}: `{text}` is not a non-negative number"))),
    }
}

impl PluginStreams for MonitorStreams {
    fn log(
        &self,
        plugin: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<BoxStream<'static, Bytes>, Status> {
        let flag = |name: &str| parameters.get(name).is_some_and(|value| value == "true" || value == "1");
        let tail = usize::try_from(number(parameters, "tailLines", u64::MAX)?).unwrap_or(usize::MAX);
        let query = Query {
            kubeconfig: self.kubeconfig.clone(),
            plugin: plugin.to_owned(),
            tail,
            follow: flag("follow"),
            denials: flag(denials::PARAMETER),
        };
        if query.follow && query.denials {
            return Err(Status::bad_request("denials cannot be followed; omit the parameter `follow`"));
        }

        let others = self.masters.others();
        if others.is_empty() || flag("local") {
            return Ok(self.local(&query, query.follow));
        }
        Ok(self.cluster_log(query, others))
    }

    fn record(
        &self,
        plugin: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<BoxStream<'static, Bytes>, Status> {
        let time = number(parameters, "seconds", 30)?.min(MAX_SECONDS);
        let calls = number(parameters, "calls", u64::MAX)?;
        let limit = Limit { calls, time: Duration::from_secs(time) };
        let recorded = self.monitor.record(plugin, limit);
        let next = |mut recorded: Recorded| async move { recorded.next().await.map(|line| (line, recorded)) };
        Ok(stream::unfold(recorded, next).boxed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_plugin::Observer;

    #[test]
    fn parameters_are_checked_and_obeyed() {
        let monitor = Arc::new(Monitor::default());
        for line in ["a", "b", "c"] {
            monitor.log("p", 2, line);
        }
        let sets = tokio::sync::watch::channel(Arc::default()).1;
        let streams =
            MonitorStreams { monitor, masters: Masters::default(), sets, kubeconfig: PathBuf::new() };
        let parameters =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
        let log = |pairs: &[(&str, &str)]| streams.log("p", &parameters(pairs));
        assert!(log(&[("tailLines", "many")]).is_err());
        let text = |stream: BoxStream<'static, Bytes>| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            runtime.block_on(stream.collect::<Vec<_>>())
        };
        assert_eq!(text(log(&[]).unwrap()).len(), 3);
        assert!(text(log(&[("denials", "true")]).unwrap()).is_empty());
        assert!(log(&[("denials", "true"), ("follow", "true")]).is_err());
        let last = text(log(&[("tailLines", "1")]).unwrap());
        assert!(last.len() == 1 && last[0].ends_with(b"c\n"));
        let none = text(streams.record("p", &parameters(&[("seconds", "0")])).unwrap());
        assert_eq!(none.len(), 1, "a recording of no time is its header");
    }
}
