//! Registers the CSI drivers, DRA drivers and device plugins that place a socket in `plugins_registry`.

use crate::csi::Csi;
use crate::csi::error::CsiError;
use crate::devices::{DeviceError, Devices};
use crate::dra::drivers::{self, Drivers};
use crate::registry::Registry;
use crate::rpc::RpcError;
use orlop_apimachinery::ErrorChain;
use orlop_grpc::Client;
use std::collections::BTreeSet;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

orlop_grpc::messages! {
    PluginInfo { kind: String = 1, name: String = 2, endpoint: String = 3, supported_versions: Vec<String> = 4 }
    RegistrationStatus { plugin_registered: bool = 1, error: String = 2 }
}

/// Why a plugin was not registered. Registration is retried while its socket exists.
#[derive(Debug, thiserror::Error)]
enum RegistrationError {
    #[error(transparent)]
    Call(#[from] RpcError),
    #[error("a {kind} with the versions {versions:?} is not supported")]
    Unsupported { kind: String, versions: Vec<String> },
    #[error(transparent)]
    Csi(#[from] CsiError),
    #[error(transparent)]
    Device(#[from] DeviceError),
}

/// A driver that is deregistered when its socket disappears.
enum Driver {
    Csi(String, Client),
    Dra { _registration: drivers::Registration },
}

/// Registers the plugins whose sockets appear in a directory.
#[derive(Clone)]
pub(crate) struct PluginWatcher {
    pub(crate) directory: PathBuf,
    pub(crate) csi: Arc<Csi>,
    pub(crate) devices: Arc<Devices>,
    pub(crate) dra: Arc<Drivers>,
    /// Pods retry their mounts when a CSI driver registers.
    pub(crate) registry: Arc<Registry>,
}

impl PluginWatcher {
    /// Tracks each socket for as long as it exists. Runs until it is dropped.
    pub(crate) async fn run(self) {
        let (mut known, mut plugins) = (BTreeSet::new(), JoinSet::new());
        loop {
            while let Some(Ok(gone)) = plugins.try_join_next() {
                known.remove(&gone);
            }
            for socket in
                std::fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path())
            {
                if identity(&socket).is_some() && known.insert(socket.clone()) {
                    plugins.spawn(self.clone().track(socket));
                }
            }
            orlop_polling::tick(INTERVAL).await;
        }
    }

    async fn track(self, socket: PathBuf) -> PathBuf {
        let (own, mut driver, mut reported) = (identity(&socket), None, String::new());
        let gone = async {
            while own.is_some() && identity(&socket) == own {
                orlop_polling::tick(INTERVAL).await;
            }
        };
        let tries = async {
            while let Err(error) = self.register(&socket, &mut driver).await {
                let error = ErrorChain(&error).to_string();
                if error != reported {
                    tracing::warn!(socket = %socket.display(), error, "cannot register a node plugin, retrying");
                }
                reported = error;
                sleep(2 * INTERVAL).await;
            }
            std::future::pending().await
        };
        tokio::select! { () = gone => {} () = tries => {} }
        if let Some(Driver::Csi(name, client)) = driver
            && let Err(error) = self.csi.deregister(&name, &client).await
        {
            tracing::warn!(driver = name, error = %ErrorChain(&error), "cannot remove a stopped CSI driver from the CSINode");
        }
        socket
    }

    async fn register(&self, socket: &Path, driver: &mut Option<Driver>) -> Result<(), RegistrationError> {
        let registrar = Client::new(socket);
        let info = registrar.call("/pluginregistration.Registration/GetInfo", &(), TIMEOUT).await;
        let PluginInfo { kind, name, endpoint, supported_versions } = info.map_err(RpcError::from)?;
        let client = if endpoint.is_empty() { registrar.clone() } else { Client::new(endpoint) };
        let supports = |version| {
            supported_versions.iter().any(|known| known.trim_start_matches('v').starts_with(version))
        };
        let dra_service =
            drivers::SERVICES.into_iter().find(|ours| supported_versions.iter().any(|v| v == ours));
        let done = match (kind.as_str(), dra_service) {
            ("DRAPlugin", Some(service)) => {
                *driver = Some(Driver::Dra { _registration: self.dra.register(name, service, client) });
                Ok(())
            }
            ("CSIPlugin", _) if supports("1.") => {
                // This failure is not reported to the registrar, which would exit. The API server may only be
                // unreachable for now.
                self.csi.register(&name, client.clone()).await?;
                *driver = Some(Driver::Csi(name, client));
                self.registry.all().iter().for_each(|pod| pod.sources_changed());
                Ok(())
            }
            ("DevicePlugin", _) if supports("1beta1") => {
                self.devices.register(name, client).map_err(RegistrationError::from)
            }
            _ => Err(RegistrationError::Unsupported { kind, versions: supported_versions }),
        };
        let status = RegistrationStatus {
            plugin_registered: done.is_ok(),
            error: done.as_ref().err().map(|error| ErrorChain(error).to_string()).unwrap_or_default(),
        };
        let reported = registrar
            .call("/pluginregistration.Registration/NotifyRegistrationStatus", &status, TIMEOUT)
            .await;
        done.and(reported.map_err(|status| RpcError::from(status).into()))
    }
}

/// Identifies a socket, to distinguish it from a later one with the same name.
fn identity(socket: &Path) -> Option<(u64, i64, i64)> {
    socket.metadata().ok().filter(|m| m.file_type().is_socket()).map(|m| (m.ino(), m.mtime(), m.mtime_nsec()))
}
