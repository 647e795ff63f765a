//! Plays a scenario once: starts an API server with its objects, and runs the controller until it has settled.

use super::findings::{MAX_DECISIONS, Run};
use super::injection::{Client, Host};
use super::journal::{Injection, Journal};
use super::scenario::{Scenario, USER};
use super::{FaultsError, setup};
use orlop_apimachinery::{Gvr, UserInfo};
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
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

static CRDS: Gvr = Gvr::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");

/// A controller has settled if nothing has happened for this long, which exceeds the delay of its second retry.
const QUIET_TIME: Duration = Duration::from_millis(2500);
/// A run ends after this time even if the controller keeps changing something, such as a timestamp.
const MAX_RUN_TIME: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The clocks of the undisturbed runs differ by this, so that a timestamp is recognized in any format.
const CLOCK_OFFSET_MILLISECONDS: i64 = 1500;

pub(super) struct Trial {
    /// Distinguishes the undisturbed runs.
    pub(super) number: u32,
    pub(super) injection: Option<Injection>,
}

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

pub(super) async fn play(scenario: &Arc<Scenario>, pki: &Pki, trial: Trial) -> Result<Run, FaultsError> {
    let cancel = CancellationToken::new();
    let _stop = cancel.clone().drop_guard();
    let cluster = Cluster::start(pki, cancel).await?;
    cluster.define(scenario).await?;

    let mut outdated = None;
    if let Some(Injection::LateWatch(gvr)) = &trial.injection {
        outdated = Some((gvr.clone(), cluster.list(gvr).await?));
    }
    let mut journal = Journal::new(trial.injection);
    cluster.seed(scenario, &mut journal).await?;

    let journal = Arc::new(Mutex::new(journal));
    let began = Instant::now();
    let now = scenario.now + i64::from(trial.number) * CLOCK_OFFSET_MILLISECONDS;
    let skips = journal.clone();
    let clock = Arc::new(move || {
        let elapsed = began.elapsed().as_millis() + u128::from(skips.lock().skipped_milliseconds);
        now + i64::try_from(elapsed).unwrap_or(0)
    });
    let options = ManagerOptions { clock, ..ManagerOptions::new("test") };

    for generation in 0.. {
        journal.lock().changed();
        let host = Host {
            scenario: scenario.clone(),
            journal: journal.clone(),
            generation,
            requests: Arc::default(),
        };
        let _crash = cluster.start_host(host, options.clone(), outdated.take()).drop_guard();

        let mut silence = Silence { since: began, length: Duration::ZERO };
        while journal.lock().generation == generation && !silence.has_settled(&journal.lock(), began) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if journal.lock().generation == generation {
            break;
        }
    }

    let mut ids: Vec<_> = scenario.objects.keys().cloned().collect();
    ids.extend(journal.lock().written.keys().cloned());
    let mut objects = BTreeMap::new();
    for id in ids {
        match cluster.client.get(ResourceRef::new(&id.gvr, &id.namespace, &id.name)).await {
            Err(error) if error.is_not_found() => {}
            result => {
                drop(objects.insert(id.clone(), result.map_err(setup(format!("read {id}")))?.to_value()))
            }
        }
    }
    Ok(Run::new(objects, &mut journal.lock()))
}

/// The time since the controller's last activity. It is counted in polls, so that it stands still on an overloaded machine.
struct Silence {
    since: Instant,
    length: Duration,
}

impl Silence {
    fn has_settled(&mut self, journal: &Journal, began: Instant) -> bool {
        self.length += POLL_INTERVAL;
        if journal.calls_in_progress > 0 || journal.last_activity != self.since {
            *self = Self { since: journal.last_activity, length: Duration::ZERO };
        }

        self.length > QUIET_TIME
            || journal.decisions.values().any(|decisions| decisions.total > MAX_DECISIONS)
            || began.elapsed() > MAX_RUN_TIME
    }
}

struct Cluster {
    store: Arc<MemoryStore>,
    client: Arc<dyn ApiClient>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Cluster {
    async fn start(pki: &Pki, cancel: CancellationToken) -> Result<Self, FaultsError> {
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

    async fn list(&self, gvr: &Gvr) -> Result<ObjectList, FaultsError> {
        self.client.list(gvr, &ListOptions::default()).await.map_err(setup(format!("list {gvr}")))
    }

    /// Creates the CRDs, and waits until they are served.
    async fn define(&self, scenario: &Scenario) -> Result<(), FaultsError> {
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
    async fn seed(&self, scenario: &Scenario, journal: &mut Journal) -> Result<(), FaultsError> {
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

    /// Returns the token that stops it.
    fn start_host(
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
            grants,
            namespaces: None,
        });

        let cancel = self.cancel.child_token();
        self.tasks.spawn(manager.run(cancel.clone()));
        cancel
    }
}
