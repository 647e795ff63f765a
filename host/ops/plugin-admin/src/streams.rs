//! Reads a running plugin's log, denials and Events, and records its calls.

use crate::Session;
use crate::attached::is_attached;
use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{AsyncBufReadExt, Stream, StreamExt, TryStreamExt, stream};
use orlop_apimachinery::ErrorChain;
use orlop_attach::diagnostics::{self, DiagnosticsError, Purpose};
use orlop_client::{Api, ListOptions, check_name};
use orlop_plugin_set::denials::{self, Denial};
use orlop_plugin_set::monitor::peers::Lines;
use orlop_plugin_set::record::{Entry, Header};
use orlop_types::core::v1::Event;
use orlop_types::resources::PLUGINS;
use std::fs::{File, Permissions};
use std::io::{BufWriter, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// When a recording ends, and where it goes.
#[derive(Clone, Copy, Debug)]
pub struct RecordOptions<'a> {
    pub name: &'a str,
    /// It is compressed if its name ends in `.gz`.
    pub output: &'a Path,
    pub seconds: u64,
    pub calls: u64,
}

/// What a recording contains.
#[derive(Clone, Copy, Debug)]
pub struct Recorded {
    pub calls: u64,
    pub instances: u64,
    /// The calls that arrived faster than they could be sent.
    pub dropped: u64,
}

/// Opens a streaming subresource of a plugin.
async fn open(
    session: &Session,
    name: &str,
    method: http::Method,
    subresource: &str,
    query: &str,
) -> Result<Lines> {
    let path = format!("/apis/{}/{}/{name}/{subresource}?{query}", PLUGINS.api_version(), PLUGINS.resource);
    let body = session.client.stream_with(method, &path).await?;
    Ok(body.map_err(std::io::Error::other).into_async_read().lines().boxed())
}

/// Finds the replicas of an attached cluster. Returns `None` on an Orlop cluster.
async fn replicas(session: &Session, name: &str, purpose: Purpose) -> Result<Option<diagnostics::Client>> {
    if !is_attached(&session.client).await? {
        return Ok(None);
    }

    check_name("plugin", name)?;
    Ok(Some(diagnostics::Client::new(&session.client, purpose).await?))
}

async fn open_log(session: &Session, name: &str, tail: usize, follow: bool) -> Result<Lines> {
    match replicas(session, name, Purpose::Logs).await? {
        Some(replicas) => Ok(replicas.log(name, tail, follow).await?),
        None => {
            open(session, name, http::Method::GET, "log", &format!("tailLines={tail}&follow={follow}")).await
        }
    }
}

async fn open_recording(session: &Session, options: RecordOptions<'_>) -> Result<Lines> {
    let Some(replicas) = replicas(session, options.name, Purpose::Recordings).await? else {
        let query = format!("seconds={}&calls={}", options.seconds, options.calls);
        return open(session, options.name, http::Method::POST, "recording", &query).await;
    };

    let progress = session.progress();
    let warn = move |error: &DiagnosticsError| {
        progress.warning(&format!(
            "calls may be missing: {}",
            progress.printable(&ErrorChain(error).to_string())
        ));
    };
    let lines = replicas.record(options.name, options.seconds, options.calls).await?;
    Ok(lines.flat_map(move |line| stream::iter(line.inspect_err(warn))).map(Ok).boxed())
}

/// Streams the lines of a plugin's log.
pub async fn log_lines(
    session: &Session,
    name: &str,
    tail: usize,
    follow: bool,
) -> Result<impl Stream<Item = Result<String>> + use<>> {
    let lines = open_log(session, name, tail, follow).await;
    let lines = lines.with_context(|| format!("cannot get the log of plugin.orlop.dev/{name}"))?;
    Ok(lines.map(|line| line.context("the log stream was interrupted")))
}

/// Returns the requests that a policy has recently denied or warned about on any master, oldest first.
pub(crate) async fn recent_denials(session: &Session, name: &str) -> Result<Vec<Denial>> {
    let lines = match replicas(session, name, Purpose::Logs).await? {
        Some(replicas) => replicas.denials(name).await?,
        None => {
            let query = format!("{}=true&tailLines={}", denials::PARAMETER, denials::MAX_RECENT);
            open(session, name, http::Method::GET, "log", &query).await?
        }
    };
    let lines: Vec<String> = lines.try_collect().await?;

    let progress = session.progress();
    for gap in lines.iter().filter_map(|line| line.strip_prefix("... ")) {
        progress.note(&format!("denials may be missing: {}", progress.printable(gap)));
    }

    // A master of release 0.4.0 responds with the plugin's log.
    Ok(lines.iter().filter_map(|line| Denial::from_line(line)).collect())
}

/// Returns the Events about a plugin, oldest first.
pub async fn events(session: &Session, name: &str) -> Result<Vec<Event>> {
    let about = format!("involvedObject.kind=Plugin,involvedObject.name={name}");
    let found = Api::<Event>::all(&session.client).list_each(&ListOptions::fields(about)).await;

    let mut found: Vec<_> =
        found.context("cannot read Events")?.filter_map(|it| session.readable(it)).collect();
    found.sort_by_key(|event| event.last_timestamp.as_ref().map(|time| time.0));
    Ok(found)
}

/// Creates or truncates a file that only its owner can read, because a recording can contain Secrets.
fn create_private(path: &Path) -> std::io::Result<File> {
    const MODE: u32 = 0o600;
    let file = File::options().write(true).create(true).truncate(true).mode(MODE).open(path)?;

    // A device such as /dev/null keeps its mode.
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(MODE))?;
    }
    Ok(file)
}

/// An output file, compressed if its name ends in `.gz`.
enum Sink {
    Plain(BufWriter<File>),
    Gzip(Box<GzEncoder<BufWriter<File>>>),
}

impl Sink {
    fn create(path: &Path) -> Result<Self> {
        let file = create_private(path).with_context(|| format!("cannot write {}", path.display()))?;
        let file = BufWriter::new(file);
        if path.extension().is_some_and(|e| e == "gz") {
            return Ok(Self::Gzip(Box::new(GzEncoder::new(file, Compression::default()))));
        }
        Ok(Self::Plain(file))
    }

    fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match self {
            Self::Plain(file) => file.write_all(bytes),
            Self::Gzip(file) => file.write_all(bytes),
        }
    }

    fn finish(self) -> std::io::Result<()> {
        match self {
            Self::Plain(mut file) => file.flush(),
            Self::Gzip(file) => file.finish()?.flush(),
        }
    }
}

/// Writes a plugin's calls to a file. `started` is called once the cluster has accepted the request.
pub async fn record(
    session: &Session,
    options: RecordOptions<'_>,
    started: impl FnOnce(),
) -> Result<Recorded> {
    let lines = open_recording(session, options).await;
    let mut lines =
        lines.with_context(|| format!("cannot get the recording of plugin.orlop.dev/{}", options.name))?;
    started();

    let mut file = Sink::create(options.output)?;
    let (mut calls, mut instances, mut dropped) = (0_u64, 0_u64, 0_u64);
    let mut first = true;

    // Several replicas together can exceed the limit.
    while calls < options.calls
        && let Some(line) = lines.next().await
    {
        let line = (line.context("the recording stream was interrupted")? + "\n").into_bytes();
        if first {
            serde_json::from_slice::<Header>(&line).context("the server sent an invalid recording header")?;
        } else {
            match serde_json::from_slice::<Entry>(&line)
                .context("the server sent an invalid recording entry")?
            {
                Entry::Called { .. } => calls += 1,
                Entry::Opened { .. } => instances += 1,
                Entry::Dropped(left_out) => dropped += left_out,
            }
        }
        first = false;
        file.write(&line).with_context(|| format!("cannot write {}", options.output.display()))?;
    }

    file.finish().with_context(|| format!("cannot write {}", options.output.display()))?;
    Ok(Recorded { calls, instances, dropped })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recording_that_replaces_a_public_file_is_private() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_permissions(Permissions::from_mode(0o644)).unwrap();

        Sink::create(file.path()).unwrap();
        assert_eq!(file.path().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
