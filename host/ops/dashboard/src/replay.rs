//! Replays a recording against a plugin revision by running `orlop plugin replay`. A module that uses too much time or
//! memory then affects only that process.

use crate::modules::{Modules, runnable_revision};
use crate::{Options, UserRequest, internal};
use flate2::read::MultiGzDecoder;
use orlop_apimachinery::Status;
use orlop_responses::plugins::ReplayResult;
use std::io::{self, Read};
use std::process::Stdio;
use std::time::Duration;

/// The maximum size of an uncompressed recording, in bytes.
const MAX_RECORDING_BYTES: u64 = 64 << 20;
/// The maximum length of the report, in characters.
const MAX_SHOWN: usize = 200_000;
/// Shorter than the timeout of an API request.
const TIMEOUT: Duration = Duration::from_secs(50);

/// `?revision=NAME`, with a recording in gzip as the body.
pub(crate) async fn answer(
    user_request: &UserRequest<'_>,
    options: &Options,
) -> Result<ReplayResult, Status> {
    let revision = runnable_revision(user_request).await?;
    let (packed, modules) = (user_request.request.body.clone(), Modules::of(options));
    let scratch = options.scratch.clone();
    let prepare = move || {
        let module = modules.of_revision(&revision)?;
        let size =
            io::copy(&mut MultiGzDecoder::new(&*packed).take(MAX_RECORDING_BYTES + 1), &mut io::sink());
        if size.map_err(|e| Status::bad_request(format!("the recording is not valid gzip: {e}")))?
            > MAX_RECORDING_BYTES
        {
            return Err(Status::bad_request(
                "the recording is too large for the dashboard; use `orlop plugin replay`",
            ));
        }
        let directory = tempfile::tempdir_in(scratch).map_err(internal)?;
        std::fs::write(directory.path().join("module"), module).map_err(internal)?;
        std::fs::write(directory.path().join("recording"), packed).map_err(internal)?;
        Ok(directory)
    };
    let directory = tokio::task::spawn_blocking(prepare).await.map_err(internal)??;
    let mut command = tokio::process::Command::new(&options.program);
    command.args(["plugin", "replay", "recording", "module"]).current_dir(directory.path());
    command.env_clear().stdin(Stdio::null()).kill_on_drop(true);
    let ended = tokio::time::timeout(TIMEOUT, command.output()).await;
    let out = ended.map_err(|_| Status::bad_request("the replay timed out; record fewer calls"))?;
    let out = out.map_err(internal)?;
    let text = |bytes| String::from_utf8_lossy(bytes).chars().take(MAX_SHOWN).collect::<String>();
    match out.status.code() {
        Some(code @ (0 | 1)) => Ok(ReplayResult { same: code == 0, report: text(&out.stdout) }),
        _ => Err(Status::bad_request(format!("the replay failed: {}", text(&out.stderr).trim()))),
    }
}
