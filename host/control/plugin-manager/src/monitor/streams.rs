//! Serves the API server's log and recording requests from the monitor.

use super::{Limit, LogLines, Monitor, Recorded};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use orlop_apimachinery::Status;
use orlop_client::plugin_streams::PluginStreams;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The maximum duration of a recording.
const MAX_SECONDS: u64 = 3600;

/// The monitor as the API server's stream provider.
pub(crate) struct MonitorStreams(pub(crate) Arc<Monitor>);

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
        let tail = number(parameters, "tailLines", u64::MAX)?;
        let follow = parameters.get("follow").is_some_and(|f| f == "true" || f == "1");
        let lines = self.0.lines(plugin, usize::try_from(tail).unwrap_or(usize::MAX), follow);
        let next = |mut lines: LogLines| async move { lines.next().await.map(|line| (line, lines)) };
        Ok(stream::unfold(lines, next).boxed())
    }

    fn record(
        &self,
        plugin: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<BoxStream<'static, Bytes>, Status> {
        let time = number(parameters, "seconds", 30)?.min(MAX_SECONDS);
        let calls = number(parameters, "calls", u64::MAX)?;
        let limit = Limit { calls, time: Duration::from_secs(time) };
        let recorded = self.0.record(plugin, limit);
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
        let streams = MonitorStreams(monitor);
        let parameters =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
        let log = |pairs: &[(&str, &str)]| streams.log("p", &parameters(pairs));
        assert!(log(&[("tailLines", "many")]).is_err());
        let text = |stream: BoxStream<'static, Bytes>| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            runtime.block_on(stream.collect::<Vec<_>>())
        };
        assert_eq!(text(log(&[]).unwrap()).len(), 3);
        let last = text(log(&[("tailLines", "1")]).unwrap());
        assert!(last.len() == 1 && last[0].ends_with(b"c\n"));
        let none = text(streams.record("p", &parameters(&[("seconds", "0")])).unwrap());
        assert_eq!(none.len(), 1, "a recording of no time is its header");
    }
}
