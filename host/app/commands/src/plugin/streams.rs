//! `orlop plugin logs` and `record`: stream data from a running plugin.

use super::api::{client, skip_if_forbidden};
use super::attached::is_attached;
use super::{LogsArgs, RecordArgs, Verdict};
use crate::terminal::printable;
use anyhow::{Context, Result, bail};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{AsyncBufReadExt, Stream, StreamExt, stream};
use k8s_openapi::api::core::v1::Event;
use kube::api::{Api, ListParams};
use orlop_apimachinery::ErrorChain;
use orlop_attach::diagnostics::{self, DiagnosticsError, Purpose};
use orlop_client::check_name;
use orlop_kubeconfig::api_client;
use orlop_plugin_set::monitor::peers::Lines;
use orlop_plugin_set::object::PLUGINS;
use orlop_plugin_set::record::{Entry, Header};
use std::fs::{File, Permissions};
use std::io::{BufWriter, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::pin::pin;

/// Opens a streaming subresource of a plugin.
async fn open(
    client: kube::Client,
    name: &str,
    method: http::Method,
    subresource: &str,
    query: &str,
) -> Result<Lines> {
    let path = format!("/apis/{}/{}/{name}/{subresource}?{query}", PLUGINS.api_version(), PLUGINS.resource);
    let request = http::Request::builder().method(method).uri(path).body(Vec::new())?;
    Ok(client.request_stream(request).await?.lines().boxed())
}

/// Finds the replicas of an attached cluster. Returns `None` on an Orlop cluster.
async fn replicas(
    client: &kube::Client,
    name: &str,
    purpose: Purpose,
) -> Result<Option<diagnostics::Client>> {
    if !is_attached(client).await? {
        return Ok(None);
    }

    check_name("plugin", name)?;
    Ok(Some(diagnostics::Client::new(&api_client(client), purpose).await?))
}

async fn open_log(client: kube::Client, name: &str, tail: usize, follow: bool) -> Result<Lines> {
    match replicas(&client, name, Purpose::Logs).await? {
        Some(replicas) => Ok(replicas.log(name, tail, follow).await?),
        None => {
            open(client, name, http::Method::GET, "log", &format!("tailLines={tail}&follow={follow}")).await
        }
    }
}

async fn open_recording(client: kube::Client, args: &RecordArgs) -> Result<Lines> {
    let Some(replicas) = replicas(&client, &args.name, Purpose::Recordings).await? else {
        let query = format!("seconds={}&calls={}", args.seconds, args.calls);
        return open(client, &args.name, http::Method::POST, "recording", &query).await;
    };

    let warn = |error: &DiagnosticsError| {
        eprintln!("warning: calls may be missing: {}", printable(&ErrorChain(error).to_string()));
    };
    let lines = replicas.record(&args.name, args.seconds, args.calls).await?;
    Ok(lines.flat_map(move |line| stream::iter(line.inspect_err(warn))).map(Ok).boxed())
}

/// Streams the lines of a plugin's log, without control characters.
pub(super) async fn log_lines(
    client: kube::Client,
    name: &str,
    tail: usize,
    follow: bool,
) -> Result<impl Stream<Item = Result<String>> + use<>> {
    let lines = open_log(client, name, tail, follow).await;
    let lines = lines.with_context(|| format!("cannot get the log of plugin.orlop.dev/{name}"))?;
    Ok(lines.map(|line| Ok(printable(&line.context("the log stream was interrupted")?))))
}

pub(super) async fn logs(args: LogsArgs) -> Result<Verdict> {
    skip_if_forbidden(events(&args).await)?;

    let client = client(&args.connection).await?;
    let mut lines = pin!(log_lines(client, &args.name, args.tail, args.follow).await?);
    while let Some(line) = lines.next().await {
        writeln!(std::io::stdout(), "{}", line?)?;
    }
    Ok(Verdict::Success)
}

/// Prints the Events about the plugin, oldest first.
async fn events(args: &LogsArgs) -> Result<()> {
    let client = client(&args.connection).await?;
    let about = format!("involvedObject.kind=Plugin,involvedObject.name={}", args.name);
    let events: Api<Event> = Api::all(client);
    let mut found =
        events.list(&ListParams::default().fields(&about)).await.context("cannot read Events")?.items;
    let when = |e: &Event| e.last_timestamp.as_ref().map(|t| t.0.to_string()).unwrap_or_default();
    found.sort_by_key(when);
    for event in &found {
        let word = |w: &Option<String>| w.clone().unwrap_or_default();
        println!(
            "{} EVENT {} {}: {}",
            when(event),
            word(&event.type_),
            word(&event.reason),
            printable(&word(&event.message))
        );
    }
    Ok(())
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

pub(super) async fn record(args: RecordArgs) -> Result<Verdict> {
    let lines = open_recording(client(&args.connection).await?, &args).await;
    let mut lines =
        lines.with_context(|| format!("cannot get the recording of plugin.orlop.dev/{}", args.name))?;
    eprintln!("recording {} for {} s or {} calls …", args.name, args.seconds, args.calls);
    let mut file = Sink::create(&args.output)?;
    let (mut calls, mut instances, mut dropped) = (0_u64, 0_u64, 0_u64);
    let mut first = true;

    // Several replicas together can exceed the limit.
    while calls < args.calls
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
        file.write(&line).with_context(|| format!("cannot write {}", args.output.display()))?;
    }

    file.finish().with_context(|| format!("cannot write {}", args.output.display()))?;
    println!("{}: {calls} calls of {instances} instances", args.output.display());
    if dropped > 0 {
        println!("note: {dropped} calls were dropped because they arrived faster than they could be sent");
    }
    if calls == 0 {
        bail!(
            "the plugin was not called during the recording; check that it is enabled and that the cluster has work for it"
        );
    }
    Ok(Verdict::Success)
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
