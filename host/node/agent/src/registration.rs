//! Storage drivers and device plugins that make themselves known by a socket in `plugins_registry`.

use crate::pod::actions::Shared;
use orlop_grpc::{Client, describe};
use std::collections::BTreeSet;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const EVERY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

orlop_grpc::messages! {
    PluginInfo { kind: String = 1, name: String = 2, endpoint: String = 3, supported_versions: Vec<String> = 4 }
    RegistrationStatus { plugin_registered: bool = 1, error: String = 2 }
}

/// Looks after each socket for as long as it is there. Runs until it is dropped.
pub(crate) async fn follow(shared: Arc<Shared>) {
    let directory = shared.config.kubelet_dir.join("plugins_registry");
    let (mut known, mut plugins) = (BTreeSet::new(), JoinSet::new());
    loop {
        while let Some(Ok(gone)) = plugins.try_join_next() {
            known.remove(&gone);
        }
        for socket in std::fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.path())
        {
            if identity(&socket).is_some() && known.insert(socket.clone()) {
                plugins.spawn(accompany(shared.clone(), socket));
            }
        }
        sleep(EVERY).await;
    }
}

/// Tells a socket from the next one of its name.
fn identity(socket: &Path) -> Option<(u64, i64, i64)> {
    socket.metadata().ok().filter(|m| m.file_type().is_socket()).map(|m| (m.ino(), m.mtime(), m.mtime_nsec()))
}

async fn accompany(shared: Arc<Shared>, socket: PathBuf) -> PathBuf {
    let (own, mut driver, mut told) = (identity(&socket), None, String::new());
    let gone = async {
        while own.is_some() && identity(&socket) == own {
            sleep(EVERY).await;
        }
    };
    let tries = async {
        while let Err(error) = register(&shared, &socket, &mut driver).await {
            if error != told {
                tracing::warn!(socket = %socket.display(), error, "a plugin of the node is not registered, trying on");
            }
            told = error;
            sleep(2 * EVERY).await;
        }
        std::future::pending().await
    };
    tokio::select! { () = gone => {} () = tries => {} }
    if let Some((name, client)) = driver
        && let Err(error) = shared.volumes.csi.deregister(&name, &client).await
    {
        tracing::warn!(driver = name, error, "a storage driver has gone, and the CSINode still names it");
    }
    socket
}

async fn register(
    shared: &Shared,
    socket: &Path,
    driver: &mut Option<(String, Client)>,
) -> Result<(), String> {
    let registrar = Client::new(socket);
    let info = registrar.call("/pluginregistration.Registration/GetInfo", &(), TIMEOUT).await;
    let PluginInfo { kind, name, endpoint, supported_versions } = info.map_err(|e| describe(&e))?;
    let client = if endpoint.is_empty() { registrar.clone() } else { Client::new(endpoint) };
    let speaks =
        |version| supported_versions.iter().any(|known| known.trim_start_matches('v').starts_with(version));
    let done = match kind.as_str() {
        "CSIPlugin" if speaks("1.") => {
            // A registrar that hears of a failure ends, and the masters may only be away.
            shared.volumes.csi.register(&name, client.clone()).await?;
            *driver = Some((name, client));
            shared.registry.all().iter().for_each(|pod| pod.sources_changed());
            Ok(())
        }
        "DevicePlugin" if speaks("1beta1") => shared.devices.register(name, client),
        _ => Err(format!("a {kind} of the versions {supported_versions:?} is not supported")),
    };
    let status =
        RegistrationStatus { plugin_registered: done.is_ok(), error: done.clone().err().unwrap_or_default() };
    let told =
        registrar.call("/pluginregistration.Registration/NotifyRegistrationStatus", &status, TIMEOUT).await;
    done.and(told.map_err(|e| describe(&e)))
}
