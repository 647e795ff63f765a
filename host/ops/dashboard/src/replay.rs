//! Replays a recording against a plugin revision by running `orlop plugin replay`. A module that uses too much time or
//! memory then affects only that process.

use crate::{Options, UserRequest, status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::MultiGzDecoder;
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::ResourceRef;
use orlop_client::authorization::Attributes;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::io::{self, Read};
use std::process::Stdio;
use std::time::Duration;

static REVISIONS: Gvr = Gvr::new("orlop.dev", "v1", "pluginrevisions");
/// The maximum size of an uncompressed recording, in bytes.
const MAX_RECORDING_BYTES: u64 = 64 << 20;
/// The maximum length of the report, in characters.
const MAX_SHOWN: usize = 200_000;
/// Shorter than the timeout of an API request.
const TIMEOUT: Duration = Duration::from_secs(50);

/// `?revision=NAME`, with a recording in gzip as the body.
pub(crate) async fn answer(user_request: &UserRequest<'_>, options: &Options) -> Result<Value, Status> {
    let revision =
        user_request.client().get(ResourceRef::new(&REVISIONS, "", user_request.text("revision"))).await;
    let revision = revision.map_err(status)?.to_value();
    let recording = Attributes {
        verb: "create",
        group: "orlop.dev",
        version: "v1",
        resource: "plugins",
        subresource: "recording",
        name: revision["spec"]["plugin"].as_str().unwrap_or_default(),
        ..Attributes::default()
    };
    if !user_request.may(recording).await {
        return Err(Status::failure(
            Reason::Forbidden,
            "a replay requires the permission to create plugins/recording",
        ));
    }
    if revision["status"]["stage"] == "Refused" {
        return Err(Status::bad_request("the revision was rejected, so it cannot run on a master"));
    }
    let (packed, builtins, modules) =
        (user_request.request.body.clone(), options.builtins, options.modules.clone());
    let prepare = move || {
        let module = module(&revision["spec"], builtins, &modules).ok_or_else(|| {
            Status::failure(Reason::NotFound, "this master no longer has the revision's module")
        })?;
        let size =
            io::copy(&mut MultiGzDecoder::new(&*packed).take(MAX_RECORDING_BYTES + 1), &mut io::sink());
        if size.map_err(|e| Status::bad_request(format!("the recording is not valid gzip: {e}")))?
            > MAX_RECORDING_BYTES
        {
            return Err(Status::bad_request(
                "the recording is too large for the dashboard; use `orlop plugin replay`",
            ));
        }
        let directory = tempfile::tempdir().map_err(internal)?;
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
        Some(code @ (0 | 1)) => Ok(json!({"same": code == 0, "report": text(&out.stdout)})),
        _ => Err(Status::bad_request(format!("the replay failed: {}", text(&out.stderr).trim()))),
    }
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

/// Returns a revision's module, which is inline, built in or on disk.
fn module(spec: &Value, builtins: &[(&str, &[u8])], directory: &std::path::Path) -> Option<Vec<u8>> {
    if let Some(text) = spec["module"].as_str().filter(|text| !text.is_empty()) {
        return STANDARD.decode(text).ok();
    }
    let digest = spec["digest"].as_str()?.strip_prefix("sha256:")?;
    if let Some((_, module)) =
        builtins.iter().find(|(_, module)| format!("{:x}", Sha256::digest(module)) == digest)
    {
        return Some(module.to_vec());
    }
    digest
        .bytes()
        .all(|b| b.is_ascii_hexdigit())
        .then(|| std::fs::read(directory.join(format!("{digest}.wasm"))).ok())?
}
