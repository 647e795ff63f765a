//! `/transfers`: image archives and volumes that travel in parts. [`orlop_client::transfer`] describes the protocol.

mod session;

use super::Server;
use crate::api::VOLUMES;
use crate::config::NodeConfig;
use crate::volumes::local_path::archive::{self, ArchiveError};
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;
use orlop_apimachinery::{ErrorChain, Status};
use orlop_client::transfer::{DEFAULT_FREEZE_SECONDS, Operation, RETRY_TIMEOUT, VolumeReport};
use orlop_client::{ApiClient, ApiError, ResourceRef};
use orlop_container::RuntimeError;
use parking_lot::Mutex;
use session::{Session, SessionError};
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

const MAX_RUNNING: usize = 8;

#[derive(Debug, thiserror::Error)]
enum TransferError {
    #[error("invalid operation")]
    Operation(#[from] serde_json::Error),
    #[error("the node is running {MAX_RUNNING} transfers; try again later")]
    TooMany,
    #[error("the node has restarted, or the transfer was idle for too long; run the command again")]
    Unknown,
    #[error("{0}")]
    Unreliable(String),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Volume(#[from] ArchiveError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(crate) struct Transfers {
    client: Arc<dyn ApiClient>,
    /// The directory for image archives, because runtimes import only from files.
    spool: PathBuf,
    sessions: Mutex<HashMap<String, Arc<Session>>>,
    running: Arc<Semaphore>,
}

impl Transfers {
    pub(crate) fn new(config: &NodeConfig, client: Arc<dyn ApiClient>) -> Self {
        let spool = config.root_dir.join("transfers");
        // Remove what a killed process has left.
        let _ = orlop_container::tree::remove(&spool);
        Self { client, spool, sessions: Mutex::default(), running: Arc::new(Semaphore::new(MAX_RUNNING)) }
    }
}

pub(super) async fn exchange(
    State(server): State<Server>,
    Path((id, number)): Path<(String, u64)>,
    body: Bytes,
) -> Response {
    let handled =
        async { Ok::<_, TransferError>(session(&server, id, number, &body)?.exchange(number, body).await?) };
    match handled.await {
        Ok(response) => response.into_response(),
        Err(error) => {
            (StatusCode::BAD_REQUEST, Status::bad_request(ErrorChain(&error).to_string()).to_json())
                .into_response()
        }
    }
}

/// Finds a transfer, or starts it with its first request.
fn session(server: &Server, id: String, number: u64, body: &[u8]) -> Result<Arc<Session>, TransferError> {
    let mut sessions = server.transfers.sessions.lock();
    match sessions.get(&id) {
        Some(session) => return Ok(session.clone()),
        None if number > 0 => return Err(TransferError::Unknown),
        None => {}
    }
    let (operation, own) = (serde_json::from_slice(body)?, server.clone());
    let permit = server.transfers.running.clone().try_acquire_owned().map_err(|_| TransferError::TooMany)?;
    let session = Arc::new(Session::start(move |input, output| {
        let _running = permit;
        perform(&own, operation, input, output)
    }));
    sessions.insert(id.clone(), session.clone());
    let (transfers, cancel, watched) = (server.transfers.clone(), server.cancel.clone(), session.clone());
    server.tasks.spawn(async move {
        cancel.run_until_cancelled(watched.idle_for(2 * RETRY_TIMEOUT)).await;
        transfers.sessions.lock().remove(&id);
    });
    Ok(session)
}

/// Runs an operation. Blocks.
fn perform(
    server: &Server,
    operation: Operation,
    input: &mut dyn Read,
    output: &mut dyn Write,
) -> Result<(), TransferError> {
    let (runtime, Transfers { client, spool, .. }) = (tokio::runtime::Handle::current(), &*server.transfers);
    let volume = |name: &str| runtime.block_on(client.get(ResourceRef::new(&VOLUMES, "", name)));
    let export = |name: &str, freeze_seconds, output: &mut dyn Write| -> Result<_, TransferError> {
        let volume = volume(name)?;
        Ok(archive::export(
            &server.config,
            &server.registry,
            &*server.runtime,
            &volume,
            freeze_seconds,
            output,
        )?)
    };

    match operation {
        Operation::ImportImages => {
            std::fs::create_dir_all(spool)?;
            let mut file = tempfile::NamedTempFile::new_in(spool)?;
            io::copy(input, &mut file)?;
            let references = runtime.block_on(server.runtime.import_image(file.path().to_owned()))?;
            write!(output, "{}", references.join(" "))?;
        }
        Operation::ExportVolume { name } => {
            // The clients of 0.2 would call any archive verified.
            if let Some(warning) = export(&name, DEFAULT_FREEZE_SECONDS, output)?.warning {
                return Err(TransferError::Unreliable(warning));
            }
        }
        Operation::BackUpVolume { name, freeze_seconds } => {
            let mut report = serde_json::to_vec(&export(&name, freeze_seconds, output)?)?;
            report.resize(VolumeReport::BYTES, b' ');
            output.write_all(&report)?;
        }
        Operation::RestoreVolume { name, replace } => {
            let aside = archive::restore(&server.config, &server.registry, &*volume(&name)?, replace, input)?;
            write!(output, "{}", aside.unwrap_or_default().display())?;
        }
    }
    Ok(())
}
