//! Key rotation: reloads the configuration file while the server runs, and rewrites stored objects.

use crate::config::ConfigError;
use crate::keys::{Keys, ROOT, envelope};
use crate::store::Encrypted;
use orlop_store::{Compare, KeyValue, Op, Pages, Span, StoreError, Txn};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How often the file is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Why a changed configuration file was not loaded.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Statistics on how objects are encrypted.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The number of objects encrypted with each key.
    pub keys: BTreeMap<String, usize>,
    /// The number of objects that would be stored differently if they were written now.
    pub stale: usize,
}

impl Keys {
    fn is_stale(&self, kv: &KeyValue) -> bool {
        envelope(&kv.value).map(|(name, _)| name) != self.writer(&kv.key).map(|key| key.name.as_str())
    }
}

impl Encrypted {
    async fn objects(&self) -> Result<Pages<'_>, StoreError> {
        Pages::of(&*self.below, Span::below(ROOT.into())).await
    }

    /// Counts the objects, judged by this server's keys.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn usage(&self) -> Result<Usage, StoreError> {
        let (keys, mut pages, mut usage) = (self.keys(), self.objects().await?, Usage::default());
        while let Some(page) = pages.next().await? {
            for kv in &page {
                usage.stale += usize::from(keys.is_stale(kv));
                envelope(&kv.value)
                    .into_iter()
                    .for_each(|(name, _)| *usage.keys.entry(name.to_owned()).or_default() += 1);
            }
        }
        Ok(usage)
    }

    /// Rewrites stale objects for about as long as `time_limit`. After the last one, it compacts the history, which still
    /// contains the old versions.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn rewrite(&self, time_limit: Duration) -> Result<(), StoreError> {
        let (keys, mut pages, until) = (self.keys(), self.objects().await?, Instant::now() + time_limit);
        let mut revision = None;
        while let Some(page) = pages.next().await? {
            for KeyValue { key, mut value, mod_revision, .. } in
                page.into_iter().filter(|kv| keys.is_stale(kv))
            {
                keys.decrypt(&key, &mut value)?;
                keys.encrypt(&key, &mut value)?;
                // A concurrent writer has already re-encrypted the object.
                let compares = vec![Compare::ModRevision { key: key.clone(), revision: mod_revision }];
                revision = Some(
                    self.below.txn(Txn { compares, ..Txn::of([Op::Put { key, value }]) }).await?.revision,
                );
                if Instant::now() > until {
                    return Ok(());
                }
            }
        }
        match self.below.compact(revision.unwrap_or_else(|| self.below.revision())).await {
            Err(StoreError::Compacted { .. }) => Ok(()),
            done => done,
        }
    }

    /// Switches to new keys, unless they cannot decrypt some object.
    ///
    /// # Errors
    /// [`StoreError::Undecryptable`], or errors of the store.
    pub async fn replace(&self, keys: Keys) -> Result<(), StoreError> {
        let mut pages = self.objects().await?;
        while let Some(mut page) = pages.next().await? {
            keys.decrypt_all(&mut page)?;
        }
        *self.keys.write() = keys.into();
        Ok(())
    }

    /// Reloads `file` whenever its contents change from `text`. Runs until cancelled.
    pub async fn follow(&self, file: &Path, mut text: Vec<u8>) {
        let mut last_error = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let taken = async {
                let now = tokio::fs::read(file).await?;
                if now != text {
                    self.replace(Keys::parse(&now)?).await?;
                    tracing::info!("loaded new encryption keys");
                    text = now;
                }
                Ok::<_, ReloadError>(())
            };
            let why = taken.await.err().map(|error| error.to_string());
            if let Some(why) = why.as_ref().filter(|_| why != last_error) {
                tracing::error!(file = %file.display(), why, "cannot use the new encryption keys; keeping the last valid ones");
            }
            last_error = why;
        }
    }
}
