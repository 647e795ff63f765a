//! Other keys: a changed file takes effect while the server runs, and objects are written again.

use crate::config::ConfigError;
use crate::keys::{Keys, ROOT, envelope};
use crate::store::Encrypted;
use orlop_store::{Compare, KeyValue, Op, Pages, Span, StoreError, Txn};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How often the file is looked at.
const LOOK: Duration = Duration::from_secs(2);

/// How the objects are stored.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// How many each key has encrypted.
    pub keys: BTreeMap<String, usize>,
    /// How many would be stored otherwise if they were written now.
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

    /// Counts, as the keys of this server see it.
    ///
    /// # Errors
    /// Those of the store.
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

    /// Writes stale objects again, for about as long as `patience`. After the last one the past is compacted, which
    /// holds them as they were.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn rewrite(&self, patience: Duration) -> Result<(), StoreError> {
        let (keys, mut pages, until) = (self.keys(), self.objects().await?, Instant::now() + patience);
        let mut revision = None;
        while let Some(page) = pages.next().await? {
            for KeyValue { key, mut value, mod_revision, .. } in
                page.into_iter().filter(|kv| keys.is_stale(kv))
            {
                keys.decrypt(&key, &mut value)?;
                keys.encrypt(&key, &mut value)?;
                // Whoever has written it meanwhile has done the same.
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

    /// Takes other keys, unless they cannot read an object.
    ///
    /// # Errors
    /// [`StoreError::Undecryptable`], and those of the store.
    pub async fn replace(&self, keys: Keys) -> Result<(), StoreError> {
        let mut pages = self.objects().await?;
        while let Some(mut page) = pages.next().await? {
            keys.decrypt_all(&mut page)?;
        }
        *self.keys.write() = keys.into();
        Ok(())
    }

    /// Follows the changes of a file, which held `text`, for as long as it runs.
    pub async fn follow(&self, file: &Path, mut text: Vec<u8>) {
        let mut told = None;
        loop {
            tokio::time::sleep(LOOK).await;
            let taken = async {
                let now = tokio::fs::read(file).await.map_err(|error| ConfigError(error.to_string()))?;
                if now != text {
                    self.replace(Keys::parse(&now)?).await.map_err(|error| ConfigError(error.to_string()))?;
                    tracing::info!("new keys for encryption are in force");
                    text = now;
                }
                Ok::<_, ConfigError>(())
            };
            let why = taken.await.err().map(|error| error.0);
            if let Some(why) = why.as_ref().filter(|_| why != told) {
                tracing::error!(file = %file.display(), why, "the keys for encryption cannot be used, the last good ones stay");
            }
            told = why;
        }
    }
}
