//! The cluster of a plugin's test: a real API server in this process, which has only the test's objects.

use crate::head::Metadata;
use crate::resources::Resources;
use async_trait::async_trait;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_apiserver::{ApiServer, Config, Parts};
use orlop_cacher::storage;
use orlop_client::authorization::{Attributes, Authorizer, Decision};
use orlop_client::{ApiClient, DynamicApi};
use orlop_pki::{Names, Pki};
use orlop_registry::Row;
use orlop_store::{MemoryStore, Op, Store, Txn};
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The time limit for a step that waits for nothing outside this process.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Why the cluster of a test cannot be set up.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}")]
pub struct ClusterError {
    action: String,
    #[source]
    source: Box<dyn std::error::Error + Send + Sync>,
}

/// Returns a function that adds the action to an error.
pub(crate) fn cannot<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    action: impl Into<String>,
) -> impl FnOnce(E) -> ClusterError {
    move |source| ClusterError { action: action.into(), source: source.into() }
}

/// Runs a test in a runtime of its own. It gets its own thread too, because the caller may be inside another runtime.
pub(crate) fn block_on<T: Send>(test: impl AsyncFnOnce() -> T + Send) -> Result<T, ClusterError> {
    let block = || {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        Ok(runtime.map_err(cannot("start a runtime"))?.block_on(test()))
    };
    std::thread::scope(|scope| scope.spawn(block).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The API server needs keys, although it serves no connections. It reads none of their files again.
fn keys() -> Result<&'static Pki, ClusterError> {
    static KEYS: OnceLock<Pki> = OnceLock::new();
    if let Some(keys) = KEYS.get() {
        return Ok(keys);
    }

    let names = Names {
        aliases: Vec::new(),
        node_name: "test".to_owned(),
        cluster_domain: "cluster.local".to_owned(),
        addresses: Vec::new(),
        service_ip: Config::default().service_network.first(),
    };
    let directory = tempfile::tempdir().map_err(cannot("create a temporary directory"))?;
    let keys = Pki::load_or_create(&directory.path().join("pki"), &names)
        .map_err(cannot("create the keys of the API server"))?;
    Ok(KEYS.get_or_init(|| keys))
}

/// A test has no roles. The host checks a plugin's writes against its manifest.
struct AllowAll;

#[async_trait]
impl Authorizer for AllowAll {
    async fn authorize(&self, _user: &UserInfo, _attributes: &Attributes<'_>) -> Decision {
        Decision::Allow(String::new())
    }

    async fn rules(&self, _user: &UserInfo, _namespace: &str) -> (Vec<Value>, Vec<Value>, bool) {
        (Vec::new(), Vec::new(), true)
    }
}

/// It stops when it is dropped.
pub(crate) struct TestCluster {
    pub(crate) server: ApiServer,
    /// Acts as an administrator.
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
    store: Arc<MemoryStore>,
    resources: Mutex<Resources>,
    /// The number of UIDs that stored objects have received.
    uids: AtomicU64,
}

impl TestCluster {
    /// With `fixed_now`, in milliseconds since the Unix epoch, every request has that time, and the values that the API
    /// server generates are the same on every run.
    pub(crate) async fn start(fixed_now: Option<i64>) -> Result<Self, ClusterError> {
        let config = Config::default();
        let keys = keys()?;
        let tasks = TaskTracker::new();
        let cancel = CancellationToken::new();
        let store = MemoryStore::new(tasks.clone(), cancel.clone());
        let tokens = keys.token_issuer(&config.service_account_issuer, &config.api_audiences);
        let parts = Parts {
            store: store.clone(),
            tokens: tokens.map_err(cannot("read the keys of the API server"))?,
            clients: keys.clients(),
            front_proxy: keys.front_proxy(),
            nodes: None,
            authorizer: Some(Arc::new(AllowAll)),
            tracker: tasks.clone(),
            cancel: cancel.clone(),
        };

        let time = fixed_now.map(jiff::Timestamp::from_millisecond).transpose();
        let server = ApiServer::start_empty(config, parts, time.map_err(cannot("use the test's `now`"))?);
        let server = server.await.map_err(cannot("start the API server"))?;
        Ok(Self {
            client: server.loopback(UserInfo::master("test")),
            server,
            tasks,
            cancel,
            store,
            resources: Mutex::new(Resources::with(&[])),
            uids: AtomicU64::new(0),
        })
    }

    /// Creates CRDs, and waits until they are served.
    pub(crate) async fn define(&self, crds: &[Value]) -> Result<(), ClusterError> {
        for crd in crds {
            let name = Metadata::of(crd).name;
            let action = format!("install the CRD {name}");
            let definitions = DynamicApi::dynamic(&*self.client, &CUSTOM_RESOURCE_DEFINITIONS, "");
            definitions.create(crd).await.map_err(cannot(&action))?;

            let served = async {
                while !self.serves(name).await {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::time::timeout(TIMEOUT, served).await.map_err(cannot(action))?;
            self.resources.lock().add(crd);
        }
        Ok(())
    }

    async fn serves(&self, group_resource: &str) -> bool {
        self.client.resources().await.iter().flatten().any(|it| it.gvr.group_resource() == group_resource)
    }

    /// Writes an object to the store, and returns its revision. The API would reset its status, UID and times, and reject
    /// an incomplete one.
    ///
    /// The object gets its `apiVersion` and `kind`, and the UID and the namespace that it lacks.
    pub(crate) async fn store(&self, gvr: &Gvr, object: &Value) -> Result<u64, ClusterError> {
        let given = Metadata::of(object);
        let name = given.name;
        let action = format!("store {} {name}", gvr.resource);
        let row = self.row(gvr).map_err(cannot(&action))?;

        let namespace = row.namespaced.then(|| given.namespace_or("default"));
        let uid = match given.uid {
            "" => format!("00000000-0000-0000-0000-{:012}", self.uids.fetch_add(1, Ordering::Relaxed)),
            given => given.to_owned(),
        };
        let metadata = json!({ "namespace": namespace, "uid": uid, "resourceVersion": null });

        let mut stored = object.clone();
        merge_patch(
            &mut stored,
            &json!({ "apiVersion": gvr.api_version(), "kind": *row.kind, "metadata": metadata }),
        );
        if row.converts {
            row.strategy.to_storage(&mut stored);
        }

        let key = storage::key(row.storage().unwrap_or_default(), namespace.unwrap_or_default(), name);
        let value = storage::encode(&stored).map_err(cannot(&action))?;
        self.commit(Op::Put { key, value }, action).await
    }

    /// Removes an object from the store, whatever its finalizers and its grace period. Returns the revision.
    pub(crate) async fn remove(&self, gvr: &Gvr, namespace: &str, name: &str) -> Result<u64, ClusterError> {
        let action = format!("delete {} {name}", gvr.resource);
        let row = self.row(gvr).map_err(cannot(&action))?;

        let key = storage::key(row.storage().unwrap_or_default(), namespace, name);
        self.commit(Op::Delete { key }, action).await
    }

    fn row(&self, gvr: &Gvr) -> Result<Row, String> {
        let resources = self.resources.lock();
        let row = resources.find(&gvr.api_version(), &gvr.resource).filter(|row| row.storage().is_some());
        row.cloned().ok_or_else(|| format!("the API server does not store {gvr}"))
    }

    async fn commit(&self, operation: Op, action: String) -> Result<u64, ClusterError> {
        let revision = self.store.txn(Txn::of([operation])).await.map_err(cannot(&action))?.revision;
        let is_visible = self.server.wait_for(revision).await;
        is_visible.then_some(revision).ok_or("the API server is not responding").map_err(cannot(action))
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}
