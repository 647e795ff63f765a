//! A pod network that runs CNI plugins, for the embedded driver.
//!
//! An attachment is recorded on disk, with its configuration, before the first plugin runs. The record is removed after
//! every plugin's DEL has succeeded, so neither a crash nor a configuration change leaks an address.

mod config;
mod plugin;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use orlop_record::{Member, Record};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::cri::{NetworkError, PodKey, PodNetwork, PodSandboxConfig, PortMapping};
use crate::error::RuntimeError;
use crate::runc::blocking;
use config::Network;

/// The interval between attempts to release the attachments of removed sandboxes.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The locations of CNI's files.
#[derive(Clone, Debug, Default)]
pub struct CniConfig {
    /// The directory of network configurations. The first one by name is used.
    pub conf_dir: PathBuf,
    /// The directories to search for plugins, in order.
    pub bin_dirs: Vec<PathBuf>,
    /// The records of attachments.
    pub state_dir: PathBuf,
}

/// Everything that DEL needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Attachment {
    pod: PodKey,
    netns: PathBuf,
    network: Network,
    bin_dirs: Vec<PathBuf>,
    /// The values for `runtimeConfig`, by capability.
    capabilities: Map<String, Value>,
    /// The result of the last plugin, set once all plugins have succeeded.
    result: Option<Value>,
}

impl Record for Attachment {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

/// Locked while its plugins run; `None` once it is released.
type Slot = Arc<tokio::sync::Mutex<Option<Attachment>>>;

/// A [`PodNetwork`] that runs CNI plugins.
pub struct CniNetwork {
    config: CniConfig,
    /// By sandbox ID, with the pod's UID.
    attachments: Mutex<HashMap<String, (String, Slot)>>,
}

impl CniNetwork {
    /// Reads the records of earlier runs. Blocks.
    ///
    /// # Errors
    /// `Io`; `NewerFormat` if a later release wrote a record.
    pub fn open(config: CniConfig) -> Result<Self, RuntimeError> {
        let directory = &config.state_dir;
        let failed = |e| RuntimeError::io(format!("open {}", directory.display()), e);
        orlop_durable::create_dir_all(directory, 0o700).map_err(failed)?;
        let mut attachments = HashMap::new();
        for entry in fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let is_record = path.extension().is_some_and(|extension| extension == "json");
            match is_record.then(|| Attachment::read_file_if_readable(&path)).transpose()?.flatten() {
                Some(found) => {
                    let PodKey { sandbox_id, uid, .. } = found.pod.clone();
                    attachments.insert(sandbox_id, (uid, Arc::new(Some(found).into())));
                }
                None => fs::remove_file(&path).map_err(failed)?,
            }
        }
        Ok(Self { config, attachments: Mutex::new(attachments) })
    }

    /// Periodically releases the attachments of removed sandboxes, until the future is dropped.
    pub async fn run(&self) {
        loop {
            if let Err(error) = self.release_all(|attachment| !attachment.netns.exists()).await {
                tracing::warn!(%error, "cannot release the network of a removed sandbox; trying again");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Releases every attachment, when a node is reset.
    ///
    /// # Errors
    /// Returns the last failure, after trying all attachments.
    pub async fn cleanup_all(&self) -> Result<(), NetworkError> {
        self.release_all(|_| true).await
    }

    async fn release_all(&self, is_due: impl Fn(&Attachment) -> bool) -> Result<(), NetworkError> {
        let slots: Vec<Slot> = self.attachments.lock().values().map(|(_, slot)| slot.clone()).collect();
        let mut result = Ok(());
        for slot in slots {
            result = self.release(&slot, &is_due).await.and(result);
        }
        result
    }

    async fn release(&self, slot: &Slot, is_due: impl Fn(&Attachment) -> bool) -> Result<(), NetworkError> {
        let mut slot = slot.lock().await;
        let Some(attachment) = slot.as_ref().filter(|attachment| is_due(attachment)) else { return Ok(()) };
        if let Err(error) = plugin::del(attachment).await {
            // The recorded configuration may be one that never worked, or have expired credentials.
            let current = self.network().ok().filter(|current| *current != attachment.network);
            let Some(network) = current else { return Err(error) };
            let bin_dirs = self.config.bin_dirs.clone();
            plugin::del(&Attachment { network, bin_dirs, ..attachment.clone() }).await?;
        }
        let id = attachment.pod.sandbox_id.clone();
        // Not synced: after a power cut DEL runs again, which plugins must accept.
        match fs::remove_file(self.record(&id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(NetworkError::new(format!(
                    "cannot remove {}: {error}",
                    self.record(&id).display()
                )));
            }
            _ => {}
        }
        self.attachments.lock().remove(&id);
        *slot = None;
        Ok(())
    }

    fn record(&self, sandbox_id: &str) -> PathBuf {
        self.config.state_dir.join(format!("{sandbox_id}.json"))
    }

    async fn save(&self, attachment: &Attachment) -> Result<(), NetworkError> {
        let path = self.record(&attachment.pod.sandbox_id);
        let attachment = attachment.clone();
        let saved = blocking(move || Ok(attachment.write_file(&path)?));
        saved.await.map_err(|e| NetworkError {
            message: "cannot record the attachment".into(),
            source: Some(e.into()),
        })
    }

    /// The current configuration, if all its plugins are installed.
    fn network(&self) -> Result<Network, NetworkError> {
        let network = Network::first_in(&self.config.conf_dir)?;
        network.plugins.iter().try_for_each(|conf| plugin::find(conf, &self.config.bin_dirs).map(drop))?;
        Ok(network)
    }
}

#[async_trait]
impl PodNetwork for CniNetwork {
    async fn attach(
        &self,
        pod: &PodKey,
        netns: &Path,
        ports: &[PortMapping],
    ) -> Result<Vec<IpAddr>, NetworkError> {
        let config = PodSandboxConfig { port_mappings: ports.to_vec(), ..PodSandboxConfig::default() };
        self.attach_sandbox(pod, netns, &config).await
    }

    async fn attach_sandbox(
        &self,
        pod: &PodKey,
        netns: &Path,
        config: &PodSandboxConfig,
    ) -> Result<Vec<IpAddr>, NetworkError> {
        let mut attachment = Attachment {
            pod: pod.clone(),
            netns: netns.to_owned(),
            network: self.network()?,
            bin_dirs: self.config.bin_dirs.clone(),
            capabilities: config::capabilities(config)?,
            result: None,
        };
        // Otherwise a plugin that keeps failing would leave one more attachment with each attempt.
        let of_pod = |(uid, slot): &(String, Slot)| (*uid == pod.uid).then(|| slot.clone());
        let earlier: Vec<Slot> = self.attachments.lock().values().filter_map(of_pod).collect();
        for slot in earlier {
            self.release(&slot, |old| old.pod == *pod || !old.netns.exists()).await?;
        }
        self.save(&attachment).await?;
        let slot = Slot::default();
        let mut locked = slot.lock().await;
        *locked = Some(attachment.clone());
        self.attachments.lock().insert(pod.sandbox_id.clone(), (pod.uid.clone(), slot.clone()));
        let result = plugin::add(&attachment).await?;
        let addresses = plugin::addresses(&result);
        attachment.result = Some(result);
        *locked = Some(attachment.clone());
        self.save(&attachment).await?;
        addresses
    }

    async fn detach(&self, pod: &PodKey, _netns: &Path) -> Result<(), NetworkError> {
        let slot = self.attachments.lock().get(&pod.sandbox_id).map(|(_, slot)| slot.clone());
        match slot {
            Some(slot) => self.release(&slot, |_| true).await,
            None => Ok(()),
        }
    }

    async fn ready(&self) -> Result<(), NetworkError> {
        self.network().map(drop)
    }
}
