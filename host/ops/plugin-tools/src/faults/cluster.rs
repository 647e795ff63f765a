//! An API server in this process, with the objects of a scenario.

use super::injection::{Client, Host};
use super::journal::Journal;
use super::play::{MAX_RUN_TIME, POLL_INTERVAL};
use super::scenario::{ObjectId, Scenario, USER};
use super::{FaultsError, setup};
use orlop_apimachinery::{Gvr, Object, UserInfo};
use orlop_apiserver::{ApiServer, Config, Parts};
use orlop_cacher::storage;
use orlop_client::{ApiClient, ListOptions, ObjectList, ResourceRef, WriteOptions};
use orlop_controller_manager::{ControllerManager, ControllerSpec, ManagerOptions};
use orlop_pki::{Names, Pki};
use orlop_plugin_set::access;
use orlop_store::{MemoryStore, Op, Store, Txn};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

static CRDS: Gvr = Gvr::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");

/// The API server needs keys, although it serves no connections.
pub(super) fn create_pki(directory: &Path) -> Result<Pki, FaultsError> {
    let names = Names {
        aliases: Vec::new(),
        node_name: "test".to_owned(),
        cluster_domain: "cluster.local".to_owned(),
        addresses: Vec::new(),
        service_ip: Config::default().service_network.first(),
    };
    Pki::load_or_create(&directory.join("pki"), &names).map_err(setup("create the keys of the API server"))
}

pub(super) struct Cluster {
    store: Arc<MemoryStore>,
    pub(super) client: Arc<dyn ApiClient>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Cluster {
    pub(super) async fn start(pki: &Pki, cancel: CancellationToken) -> Result<Self, FaultsError> {
        let config = Config::default();
        let tasks = TaskTracker::new();
        let store = MemoryStore::new(tasks.clone(), cancel.clone());
        let tokens = pki.token_issuer(&config.service_account_issuer, &config.api_audiences);
        let parts = Parts {
            store: store.clone(),
            tokens: tokens.map_err(setup("read the keys of the API server"))?,
            clients: pki.clients(),
            front_proxy: pki.front_proxy(),
            nodes: None,
            authorizer: None,
            tracker: tasks.clone(),
            cancel: cancel.clone(),
        };

        let server = ApiServer::start(config, parts).await.map_err(setup("start the API server"))?;
        Ok(Self { store, client: server.loopback(UserInfo::master("test")), tasks, cancel })
    }

    pub(super) async fn list(&self, gvr: &Gvr) -> Result<ObjectList, FaultsError> {
        self.client.list(gvr, &ListOptions::default()).await.map_err(setup(format!("list {gvr}")))
    }

    /// Creates the CRDs, and waits until they are served.
    pub(super) async fn define(&self, scenario: &Scenario) -> Result<(), FaultsError> {
        for crd in &scenario.crds {
            let name = orlop_apimachinery::json::text(&crd["metadata"]["name"]);
            let action = format!("install the CRD {name}");
            let options = WriteOptions::default();
            let created =
                self.client.create(ResourceRef::new(&CRDS, "", name), crd.to_string().into(), &options);
            created.await.map_err(setup(&action))?;

            let served = async {
                while !self
                    .client
                    .resources()
                    .await
                    .iter()
                    .flatten()
                    .any(|it| it.gvr.group_resource() == name)
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::time::timeout(MAX_RUN_TIME, served).await.map_err(setup(action))?;
        }
        Ok(())
    }

    /// Writes the objects to the store. The API would reset their status, UIDs and times, and reject incomplete ones.
    pub(super) async fn seed(&self, scenario: &Scenario, journal: &mut Journal) -> Result<(), FaultsError> {
        for (id, object) in &scenario.objects {
            let row = scenario.resources.find(&id.gvr.api_version(), &id.gvr.resource);
            let Some(prefix) = row.and_then(|row| row.storage()) else { continue };

            let action = format!("store {id}");
            let value = storage::encode(object).map_err(setup(&action))?;
            let put = Op::Put { key: storage::key(prefix, &id.namespace, &id.name), value };
            let revision = self.store.txn(Txn::of([put])).await.map_err(setup(action))?.revision;
            journal.written.insert(id.clone(), revision);
            journal.note_secret(id, object);
        }
        Ok(())
    }

    /// Removes an object from the store, whatever its finalizers and its grace period.
    pub(super) async fn purge(&self, scenario: &Scenario, id: &ObjectId) -> Result<(), FaultsError> {
        let action = format!("delete {id}");
        let row = scenario.resources.find(&id.gvr.api_version(), &id.gvr.resource);
        let prefix = row.and_then(|row| row.storage()).ok_or("it is not stored").map_err(setup(&action))?;

        let delete = Op::Delete { key: storage::key(prefix, &id.namespace, &id.name) };
        self.store.txn(Txn::of([delete])).await.map(drop).map_err(setup(action))
    }

    /// Returns the objects of the scenario and of the controller that exist.
    pub(super) async fn read_written(
        &self,
        journal: &Mutex<Journal>,
    ) -> Result<BTreeMap<ObjectId, Arc<Object>>, FaultsError> {
        let ids: Vec<_> = journal.lock().written.keys().cloned().collect();
        let mut objects = BTreeMap::new();
        for id in ids {
            match self.client.get(ResourceRef::new(&id.gvr, &id.namespace, &id.name)).await {
                Err(error) if error.is_not_found() => {}
                result => {
                    let object = result.map_err(setup(format!("read {id}")))?;
                    objects.insert(id, object);
                }
            }
        }
        Ok(objects)
    }

    /// Returns the token that stops it.
    pub(super) fn start_host(
        &self,
        host: Host,
        options: ManagerOptions,
        outdated: Option<(Gvr, ObjectList)>,
    ) -> CancellationToken {
        let client = |has_steps, outdated| -> Arc<dyn ApiClient> {
            Arc::new(Client {
                inner: self.client.clone(),
                host: host.clone(),
                has_steps,
                outdated: Mutex::new(outdated),
            })
        };
        let for_plugin = client(true, None);
        let for_host = client(false, outdated);
        let clients = move |user: &str| if user == USER { for_plugin.clone() } else { for_host.clone() };

        let grants = access::grants(&host.scenario.plugin.manifest().permissions);
        let manager = ControllerManager::new(Arc::new(clients), options);
        manager.apply(ControllerSpec {
            plugin: Arc::new(host),
            user: USER.to_owned(),
            uid: String::new(),
            grants,
            namespaces: None,
            is_strict: true,
        });

        let cancel = self.cancel.child_token();
        self.tasks.spawn(manager.run(cancel.clone()));
        cancel
    }
}
