//! Keeps one master's keyring in sync with the store, and advances key rotations.

use crate::record::Record;
use crate::wire::Machine;
use async_trait::async_trait;
use bytes::Bytes;
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient, ApiError, DynamicApi};
use orlop_join::follow::Report;
use orlop_pki::{ChangeError, Keyring, Pki, PkiError};
use orlop_store::{Compare, Op, Span, Store, StoreError, Txn};
use orlop_types::core::v1::Node;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

const ALL: &str = "/orlop/keys/";
const KEYRING: &str = "/orlop/keys/keyring";
/// The store key prefix of each master's report, followed by its name.
const REPORTS: &str = "/orlop/keys/masters/";
/// How often expiry dates are checked. Certificates are renewed months before they expire.
pub(crate) const PERIOD: Duration = Duration::from_secs(3600);
/// Retry delay after a failure, and while a rotation waits for a master, which may be removed meanwhile.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The keyring could not be read or updated.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The stored keyring cannot be decrypted: this master missed a whole rotation of the masters' CA, or the record
    /// was modified.
    #[error(
        "this master cannot decrypt generation {0} of the cluster's keys; copy pki/keyring.json from \
         another master, and restart this one"
    )]
    Sealed(u64),
    /// The requested change is not allowed.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// A key or its file is unusable.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An API request failed.
    #[error(transparent)]
    Api(#[from] Box<ApiError>),
}

/// Lists the masters, whether or not they are running.
#[async_trait]
pub trait Members: Send + Sync {
    /// Returns their names, or `None` if there is no Raft membership. Then every master that has reported and still has
    /// a Node counts.
    async fn names(&self) -> Option<Vec<String>>;
}

/// The keys of one master.
pub struct Keys {
    pub(crate) pki: Mutex<Pki>,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) store: Arc<dyn Store>,
    members: Box<dyn Members>,
    name: String,
    /// The path of the administrator's kubeconfig, and the server address in it.
    kubeconfig: (PathBuf, String),
}

/// Writes a keyring if the stored record is still at `revision`.
async fn put(store: &dyn Store, keyring: &Keyring, revision: u64) -> Result<bool, KeysError> {
    let record = Record::seal(keyring).and_then(|record| serde_json::to_vec(&record).ok());
    let value = record.ok_or(KeysError::Sealed(keyring.generation))?.into();
    let compares = vec![Compare::ModRevision { key: KEYRING.into(), revision }];
    Ok(store
        .urgent_txn(Txn { compares, ..Txn::of([Op::Put { key: KEYRING.into(), value }]) })
        .await?
        .succeeded)
}

/// Brings a master and the store to the newer of their two keyrings. A restored store may have an older keyring, or
/// that of another cluster. Returns the revision of the stored record.
///
/// # Errors
/// [`KeysError`]
pub async fn catch_up(pki: &mut Pki, store: &dyn Store) -> Result<u64, KeysError> {
    loop {
        let stored = store.range(Span::single(KEYRING.into()).into()).await?.kvs.pop().unwrap_or_default();
        let own = pki.keyring();
        let record = serde_json::from_slice::<Record>(&stored.value).ok();
        match record.filter(|record| record.lineage == own.lineage && record.generation >= own.generation) {
            Some(record) => {
                let keyring = record.open(own).ok_or(KeysError::Sealed(record.generation))?;
                if keyring != *own {
                    pki.adopt(keyring, SystemTime::now())?;
                    tracing::info!(generation = record.generation, "the keys of the cluster have changed");
                }
                return Ok(stored.mod_revision);
            }
            None if own.generation == 0 => return Ok(stored.mod_revision),
            None => _ = put(store, own, stored.mod_revision).await?,
        }
    }
}

impl Keys {
    /// Creates the key manager of the master `name`. `kubeconfig` is the administrator's file and the server address in
    /// it.
    #[must_use]
    pub fn new(
        pki: Pki,
        store: Arc<dyn Store>,
        client: Arc<dyn ApiClient>,
        members: Box<dyn Members>,
        name: &str,
        kubeconfig: (PathBuf, String),
    ) -> Arc<Self> {
        Arc::new(Self { pki: Mutex::new(pki), client, store, members, name: name.to_owned(), kubeconfig })
    }

    /// Changes the cluster's keyring. `how` is called again after a conflict with another master.
    pub(crate) async fn change(
        &self,
        how: impl Fn(&mut Keyring) -> Result<(), ChangeError>,
    ) -> Result<(), KeysError> {
        let mut pki = self.pki.lock().await;
        loop {
            let revision = catch_up(&mut pki, &*self.store).await?;
            let mut keyring = pki.keyring().clone();
            how(&mut keyring)?;
            // A revocation appends an entry.
            if keyring.revoked.last().is_some_and(|last| !pki.keyring().revoked.contains(last)) {
                keyring.last_revocation = Some(jiff::Timestamp::now().as_second());
            }
            if keyring == *pki.keyring() || put(&*self.store, &keyring, revision).await? {
                catch_up(&mut pki, &*self.store).await?;
                // Rewrite the kubeconfig before responding, because the caller's own certificate may have been
                // revoked.
                return Ok(pki.write_kubeconfig(&self.kubeconfig.0, &self.kubeconfig.1)?);
            }
        }
    }

    /// Returns the cluster's current keyring.
    pub(crate) async fn current(&self) -> Result<Keyring, KeysError> {
        let mut pki = self.pki.lock().await;
        catch_up(&mut pki, &*self.store).await?;
        Ok(pki.keyring().clone())
    }

    /// Returns the masters' reports.
    async fn reports(&self) -> Result<BTreeMap<String, Report>, KeysError> {
        let all = self.store.range(Span::below(REPORTS.into()).into()).await?.kvs;
        let one = |kv: &orlop_store::KeyValue| {
            let name = String::from_utf8_lossy(kv.key.get(REPORTS.len()..)?).into_owned();
            Some((name, serde_json::from_slice(&kv.value).ok()?))
        };
        Ok(all.iter().filter_map(one).collect())
    }

    /// Only the names and annotations of Nodes matter here.
    pub(crate) fn nodes_api(&self) -> DynamicApi<'_> {
        Api::<Node>::all(&*self.client).undecoded()
    }

    pub(crate) async fn masters(&self) -> Result<Vec<Machine>, KeysError> {
        let mut reports = self.reports().await?;
        let mut names = vec![self.name.clone()];
        match self.members.names().await {
            Some(members) => names.extend(members.into_iter().filter(|name| !name.is_empty())),
            None => {
                for name in reports.keys() {
                    if self.nodes_api().get_opt(name).await.map_err(Box::new)?.is_some() {
                        names.push(name.clone());
                    }
                }
            }
        }
        names.sort();
        names.dedup();
        Ok(names
            .into_iter()
            .map(|name| Machine { report: reports.remove(&name), name, master: true })
            .collect())
    }

    /// Does the work that is due. Returns whether a rotation is waiting for other masters.
    pub(crate) async fn reconcile(&self, now: SystemTime) -> Result<bool, KeysError> {
        let report = {
            let mut pki = self.pki.lock().await;
            // Renewal must work even while the store is unavailable.
            if pki.renew(now)? {
                tracing::info!("certificates renewed");
            }
            let caught_up = catch_up(&mut pki, &*self.store).await;
            pki.write_kubeconfig(&self.kubeconfig.0, &self.kubeconfig.1)?;
            caught_up?;
            Report::new(pki.keyring().generation, pki.listing())
        };
        if self.reports().await?.get(&self.name) != Some(&report) {
            let key = Bytes::from(format!("{REPORTS}{}", self.name));
            let value = serde_json::json!(report).to_string().into();
            self.store.urgent_txn(Txn::of([Op::Put { key, value }])).await?;
        }
        let masters = self.masters().await?;
        let known =
            masters.iter().map(|master| master.report.as_ref().map(|it| it.generation)).min().flatten();
        self.change(|keyring| Ok(keyring.advance(known == Some(keyring.generation), now).map(drop)?)).await?;
        Ok(self.pki.lock().await.keyring().waits_for_masters())
    }

    /// Runs until `cancel` fires.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut reported = String::new();
        let work = async {
            loop {
                let (span, revision) = (Span::below(ALL.into()), self.store.revision());
                let pause = match self.reconcile(SystemTime::now()).await {
                    Ok(waits) => {
                        reported.clear();
                        if waits { RETRY_DELAY } else { PERIOD }
                    }
                    Err(error) => {
                        let error = ErrorChain(&error).to_string();
                        if error != reported {
                            tracing::warn!(error, "could not update this master's keys; retrying");
                        }
                        reported = error;
                        RETRY_DELAY
                    }
                };
                let changed = async {
                    if let Ok(mut watch) = self.store.watch(span.start, span.end, revision).await {
                        while let Some(Ok(batch)) = watch.recv().await {
                            if !batch.events.is_empty() {
                                return;
                            }
                        }
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                };
                let _ = tokio::time::timeout(pause, changed).await;
            }
        };
        let all = async { tokio::join!(work, self.revoke_what_has_ended(&cancel)) };
        cancel.run_until_cancelled(all).await;
    }
}
