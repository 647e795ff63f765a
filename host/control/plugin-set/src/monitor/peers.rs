//! Reads a plugin's log from the other masters, and merges it with this master's.

use crate::denials;
use crate::masters::Master;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{AsyncBufReadExt, StreamExt, TryStreamExt, future};
use orlop_apimachinery::ErrorChain;
use orlop_client::{HttpsClient, HttpsConfig, ServerAddress};
use orlop_types::resources::PLUGINS;
use std::collections::HashSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The time limit for another master's response, and for its stored lines.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Log lines without their line feeds.
pub type Lines = BoxStream<'static, io::Result<String>>;

/// One master's log.
pub struct MasterLog {
    pub(super) master: String,
    /// The lines so far, or why the log cannot be read.
    pub stored: io::Result<Vec<String>>,
    /// The lines to come. It is opened first, so it may begin with some of the stored ones.
    pub(super) coming: Option<Lines>,
}

impl MasterLog {
    /// Reads the log of `master`. `open` requests it with the given query parameters.
    pub async fn read<F>(master: String, tail: usize, follow: bool, open: impl Fn(String) -> F) -> Self
    where
        F: Future<Output = io::Result<Lines>>,
    {
        let mut coming = None;
        let read = async {
            if follow {
                coming = Some(open("tailLines=0&follow=true".to_owned()).await?);
            }
            open(format!("tailLines={tail}")).await?.try_collect().await
        };

        let stored = tokio::time::timeout(TIMEOUT, read).await.unwrap_or_else(|late| Err(late.into()));
        Self { master, stored, coming }
    }
}

/// A request for a plugin's log.
pub(super) struct Query {
    /// This master's credentials.
    pub(super) kubeconfig: PathBuf,
    pub(super) plugin: String,
    pub(super) tail: usize,
    pub(super) follow: bool,
    /// Whether it is for the recent denials instead.
    pub(super) denials: bool,
}

impl Query {
    pub(super) async fn send(&self, master: &Master) -> MasterLog {
        let open = |parameters| self.open(master, parameters);
        MasterLog::read(master.name.clone(), self.tail, self.follow, open).await
    }

    async fn open(&self, master: &Master, parameters: String) -> io::Result<Lines> {
        let own = HttpsConfig::from_kubeconfig(&self.kubeconfig, None, "orlop-plugin-manager");
        let own = own.map_err(io::Error::other)?.masters_only();

        // All masters serve on the same port.
        let servers = own.servers.iter().map(|own| ServerAddress::new(master.address, own.port())).collect();
        let cancel = CancellationToken::new();
        let guard = cancel.clone().drop_guard();
        let config = HttpsConfig { servers, retry_timeout: Duration::from_secs(1), cancel, ..own };
        let client = HttpsClient::new(config).map_err(io::Error::other)?;

        let parameters = format!("local=true&{}={}&{parameters}", denials::PARAMETER, self.denials);
        let path = format!("/apis/{}/plugins/{}/log?{parameters}", PLUGINS.api_version(), self.plugin);
        let body = client.stream(&path).await.map_err(io::Error::other)?;
        let lines = body.map_err(io::Error::other).into_async_read().lines();

        // The connection closes when the stream is dropped.
        let connection = (client, guard);
        Ok(lines
            .inspect(move |_| {
                let _held = &connection;
            })
            .boxed())
    }
}

/// Returns the last `tail` stored lines in the order of their timestamps, and then new lines as they arrive.
/// Warnings call the source of a log a `noun`.
pub fn merge(logs: Vec<MasterLog>, tail: usize, noun: &'static str) -> BoxStream<'static, Bytes> {
    let mut lines = Vec::new();
    let mut warnings = Vec::new();
    let mut followed = Vec::new();

    for MasterLog { master, stored, coming } in logs {
        let stored = stored.unwrap_or_else(|error| {
            warnings.push(incomplete(noun, &master, &error));
            Vec::new()
        });
        lines.extend(stored.iter().map(|line| attribute(&master, line)));
        followed.extend(coming.map(|coming| follow(noun, master, stored, coming)));
    }

    lines.sort_by(|a, b| a.split(' ').next().cmp(&b.split(' ').next()));
    lines.drain(..lines.len().saturating_sub(tail));
    lines.append(&mut warnings);
    stream::iter(lines).chain(stream::select_all(followed)).map(Bytes::from).boxed()
}

/// Streams a master's new lines, and then a warning that they have ended.
fn follow(
    noun: &'static str,
    master: String,
    stored: Vec<String>,
    coming: Lines,
) -> BoxStream<'static, String> {
    let stored: HashSet<String> = stored.into_iter().collect();
    let new = coming.try_skip_while(move |line| future::ok(stored.contains(line))).boxed();

    let next = move |state: Option<(String, Lines)>| async move {
        let (master, mut lines) = state?;
        Some(match lines.next().await.unwrap_or_else(|| Err(io::Error::other("it closed the connection"))) {
            Ok(line) => (attribute(&master, &line), Some((master, lines))),
            Err(error) => (incomplete(noun, &master, &error), None),
        })
    };
    stream::unfold(Some((master, new)), next).boxed()
}

/// Inserts the master's name after the timestamp.
fn attribute(master: &str, line: &str) -> String {
    let (time, rest) = line.split_once(' ').unwrap_or((line, ""));
    format!("{time} {master} {rest}\n")
}

fn incomplete(noun: &str, master: &str, error: &io::Error) -> String {
    format!("... cannot read the log of {noun} {master}: {}\n", ErrorChain(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn logs_are_merged_by_time_and_gaps_are_reported() {
        let log = |master: &str, stored: [&str; 2], coming| MasterLog {
            master: master.to_owned(),
            stored: Ok(stored.map(str::to_owned).to_vec()),
            coming,
        };
        let coming = stream::iter(["4 d", "5 e"].map(|line| Ok(line.to_owned()))).boxed();
        let unreachable =
            MasterLog { master: "m3".to_owned(), stored: Err(io::Error::other("refused")), coming: None };
        let logs =
            vec![log("m1", ["1 a", "3 c"], None), log("m2", ["2 b", "4 d"], Some(coming)), unreachable];

        let merged: Vec<Bytes> = merge(logs, 3, "master").collect().await;
        assert_eq!(
            String::from_utf8(merged.concat()).unwrap(),
            "2 m2 b\n3 m1 c\n4 m2 d\n... cannot read the log of master m3: refused\n5 m2 e\n\
             ... cannot read the log of master m2: it closed the connection\n"
        );
    }
}
