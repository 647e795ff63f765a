//! `/transfers`: image archives and volumes that travel in parts. [`orlop_client::transfer`] describes the protocol.

mod session;

use super::Server;
use crate::config::NodeConfig;
use crate::volumes::local_path::archive::{ArchiveError, Archiver};
use crate::volumes::local_path::kept;
use crate::volumes::local_path::kept::orphans::{self, Scope};
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;
use orlop_apimachinery::local_path::PersistentVolume;
use orlop_apimachinery::{ErrorChain, Status};
use orlop_client::transfer::{Operation, RETRY_TIMEOUT, VolumeReport};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_container::RuntimeError;
use orlop_types::core::v1 as core;
use parking_lot::Mutex;
use session::{Session, SessionError};
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

const MAX_RUNNING: usize = 8;

#[derive(Debug, thiserror::Error)]
enum TransferError {
    #[error("invalid operation")]
    Operation(#[from] serde_json::Error),
    #[error("the node is running {MAX_RUNNING} transfers; try again later")]
    TooMany,
    #[error("the node has restarted, or the transfer was idle for too long; run the command again")]
    Unknown,
    #[error("the node has no such directory, or a PersistentVolume refers to it")]
    NotKept,
    #[error(transparent)]
    Scan(#[from] orphans::ScanError),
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
    /// Abandons the latest restore of each volume.
    restores: Mutex<HashMap<String, CancellationToken>>,
    running: Arc<Semaphore>,
}

impl Transfers {
    pub(crate) fn new(config: &NodeConfig, client: Arc<dyn ApiClient>) -> Self {
        let spool = config.root_dir.join("transfers");
        // Remove what a killed process has left.
        let _ = orlop_container::tree::remove(&spool);
        Self {
            client,
            spool,
            sessions: Mutex::default(),
            restores: Mutex::default(),
            running: Arc::new(Semaphore::new(MAX_RUNNING)),
        }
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

    // A command that was killed has left its restore waiting for input, which must not keep out the next attempt.
    let cancel = server.cancel.child_token();
    if let Operation::RestoreVolume { name, .. } = &operation {
        let mut restores = server.transfers.restores.lock();
        restores.retain(|_, restore| !restore.is_cancelled());
        if let Some(earlier) = restores.insert(name.clone(), cancel.clone()) {
            earlier.cancel();
        }
    }

    let permit = server.transfers.running.clone().try_acquire_owned().map_err(|_| TransferError::TooMany)?;
    let session = Arc::new(Session::start(move |input, output| {
        let _running = permit;
        perform(&own, operation, input, output)
    }));
    sessions.insert(id.clone(), session.clone());
    let transfers = server.transfers.clone();
    let watched = session.clone();
    server.tasks.spawn(async move {
        cancel.run_until_cancelled(watched.idle_for(2 * RETRY_TIMEOUT)).await;
        cancel.cancel();
        transfers.sessions.lock().remove(&id);
    });
    Ok(session)
}

/// Returns the PersistentVolumes that pods can use on this node.
async fn usable_volumes(client: &dyn ApiClient, node: &str) -> Result<Vec<PersistentVolume>, TransferError> {
    let node = Api::<core::Node>::all(client).undecoded().get(node).await?;

    let mut volumes = Vec::new();
    for object in Api::<core::PersistentVolume>::all(client).undecoded().list().await? {
        let volume = PersistentVolume::of(&object).map_err(ArchiveError::Decode)?;
        volumes.extend(volume.is_usable_on(&node).then_some(volume));
    }
    Ok(volumes)
}

/// Runs an operation. Blocks.
fn perform(
    server: &Server,
    operation: Operation,
    input: &mut dyn Read,
    output: &mut dyn Write,
) -> Result<(), TransferError> {
    let (runtime, Transfers { client, spool, .. }) = (tokio::runtime::Handle::current(), &*server.transfers);
    let persistent_volumes = Api::<core::PersistentVolume>::all(&**client).undecoded();
    let volume = |name: &str| runtime.block_on(persistent_volumes.get(name));
    let archiver = Archiver { config: &server.config, pods: &server.registry, runtime: &*server.runtime };
    let find_orphans = |scope| runtime.block_on(orphans::find(&server.config, &**client, scope));
    let list_kept =
        || Ok::<_, TransferError>([find_orphans(Scope::All)?, kept::deleted(&server.config)?].concat());

    match operation {
        Operation::ImportImages => {
            std::fs::create_dir_all(spool)?;
            let mut file = tempfile::NamedTempFile::new_in(spool)?;
            io::copy(input, &mut file)?;
            let references = runtime.block_on(server.runtime.import_image(file.path().to_owned()))?;
            let shared = crate::share_images(&*server.runtime, &server.config.image_pull_dir, &references);
            runtime.block_on(shared).map_err(io::Error::other)?;
            write!(output, "{}", references.join(" "))?;
        }
        Operation::InspectVolume { name } => {
            serde_json::to_writer(output, &archiver.inspect(&*volume(&name)?)?)?
        }
        Operation::MoveVolume { name } => archiver.move_out(&*volume(&name)?, output)?,
        Operation::BackUpVolume { name, freeze_seconds } => {
            let mut report =
                serde_json::to_vec(&archiver.back_up(&*volume(&name)?, freeze_seconds, &mut *output)?)?;
            report.resize(VolumeReport::BYTES, b' ');
            output.write_all(&report)?;
        }
        Operation::RestoreVolume { name, replace } => {
            let volume = volume(&name)?;
            archiver.ensure_no_alias(
                &volume,
                &runtime.block_on(usable_volumes(&**client, &server.config.node_name))?,
            )?;

            let aside = archiver.restore(&volume, replace, input)?;
            write!(output, "{}", aside.unwrap_or_default().display())?;
        }
        Operation::ListKeptVolumes => serde_json::to_writer(output, &list_kept()?)?,
        Operation::UndeleteVolume { name, path, replace } => {
            // An orphan of the same name is no longer one, since the volume refers to it.
            let path = PathBuf::from(path);
            let is_kept = list_kept()?.iter().any(|it| it.path == path.to_string_lossy());
            if !is_kept && !kept::is_recorded_as(&server.config, &path, &name)? {
                return Err(TransferError::NotKept);
            }

            let aside = archiver.undelete(&*volume(&name)?, &path, replace)?;
            write!(output, "{}", aside.unwrap_or_default().display())?;
        }
        Operation::DiscardVolume { name } => {
            match volume(&name) {
                Ok(volume) if archiver.leave(&volume)? => return Ok(()),
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {}
            }

            let mut paths = find_orphans(Scope::Unused)?.into_iter().map(|orphan| PathBuf::from(orphan.path));
            archiver.discard(&paths.find(|path| path.ends_with(&name)).ok_or(TransferError::NotKept)?)?;
        }
    }
    Ok(())
}
