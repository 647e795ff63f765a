//! The cluster of `orlop plugin check`: an API server and its admission plugins, with a store in memory.
//!
//! It opens no port, and runs no controller and no scheduler. Only the requests of one user pass the plugins, so that a
//! policy cannot deny the cluster's setup.

use super::{Tasks, api_server, block_on, embedded, migrations, plugin_host, user_cache};
use crate::dev::directory::Directory;
use crate::directories::Layout;
use anyhow::{Context, Result};
use async_trait::async_trait;
use orlop_apimachinery::user::GROUP_AUTHENTICATED;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_apiserver::{ApiServer, Config, Parts};
use orlop_client::admission::{
    Admission, AdmissionRequest, CustomConversion, Operation, PolicyVersion, Verdict,
};
use orlop_client::{ApiClient, DynamicApi, LeaderConfig};
use orlop_pki::{Names, Pki};
use orlop_plugin::Kind;
use orlop_plugin_manager::{ClusterConfig, Environment, PluginSystem};
use orlop_policy_file::PolicyFile;
use orlop_store::MemoryStore;
use orlop_types::resources::CLUSTER_ROLE_BINDINGS;
use parking_lot::Mutex;
use serde_json::json;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The name of the server, and of the user whose requests are checked.
const NAME: &str = "orlop-check";

/// A running cluster.
pub struct Cluster {
    /// Has the role `cluster-admin`. It is not in `system:masters`, which policies often exempt.
    pub user: Arc<dyn ApiClient>,
    /// Bypasses the admission plugins.
    pub setup: Arc<dyn ApiClient>,
    admission: Arc<UserAdmission>,
}

impl Cluster {
    /// Returns the plugins' warnings for [`Self::user`] since the previous call.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.admission.warnings.lock())
    }

    /// Returns the admission plugins.
    pub fn plugins(&self) -> &dyn Admission {
        &*self.admission.plugins
    }
}

/// Starts a cluster, and stops it when `work` has ended.
pub fn run<T>(work: impl AsyncFnOnce(&Cluster) -> Result<T>) -> Result<T> {
    embedded::plugins()?;
    let directory = Directory::in_tmpdir().context("cannot create a temporary directory; set TMPDIR")?;

    block_on(async {
        let tasks = Tasks::default();
        let _stops = tasks.cancel.clone().drop_guard();
        let cluster = start(&directory.layout, &tasks).await.context("cannot start the API server")?;
        work(&cluster).await
    })
}

async fn start(layout: &Layout, tasks: &Tasks) -> Result<Cluster> {
    let config = Config {
        node_name: NAME.to_owned(),
        recall_history: false,
        system_annotations: migrations::of_new_cluster(),
        ..Config::default()
    };
    let names = Names {
        cluster_domain: "cluster.local".to_owned(),
        node_name: NAME.to_owned(),
        addresses: vec![Ipv4Addr::LOCALHOST.into()],
        aliases: Vec::new(),
        service_ip: config.service_network.first(),
    };
    let pki = Pki::load_or_create(&layout.pki(), &names)?;

    let parts = Parts {
        store: MemoryStore::new(tasks.tracker.clone(), tasks.cancel.clone()),
        tokens: pki.token_issuer(&config.service_account_issuer, &config.api_audiences)?,
        clients: pki.clients(),
        front_proxy: pki.front_proxy(),
        nodes: None,
        authorizer: None,
        tracker: tasks.tracker.clone(),
        cancel: tasks.cancel.clone(),
    };
    let api = Arc::new(ApiServer::start(config, parts).await?);
    let setup = api.loopback(UserInfo::master("system:orlop-check"));
    bind_user(&*setup).await?;

    let plugins = create_plugin_host(layout, &pki, &api, tasks)?;
    let admission = Arc::new(UserAdmission { plugins: plugins.admission(), warnings: Mutex::default() });
    api_server::install_plugins(&api, &plugins);
    api.set_admission(admission.clone());

    let mut loaded = plugins.loaded();
    plugins.run();
    loaded.wait_for(|loaded| *loaded).await.context("the plugin host has stopped")?;
    Ok(Cluster { user: api.loopback(UserInfo::new(NAME, [GROUP_AUTHENTICATED])), setup, admission })
}

async fn bind_user(client: &dyn ApiClient) -> Result<()> {
    let group = &CLUSTER_ROLE_BINDINGS.group;
    let binding = json!({
        "apiVersion": CLUSTER_ROLE_BINDINGS.api_version(),
        "kind": "ClusterRoleBinding",
        "metadata": { "name": NAME },
        "roleRef": { "apiGroup": group, "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "apiGroup": group, "kind": "User", "name": NAME }],
    });
    DynamicApi::dynamic(client, &CLUSTER_ROLE_BINDINGS, "").create(&binding).await?;
    Ok(())
}

fn create_plugin_host(
    layout: &Layout,
    pki: &Pki,
    api: &Arc<ApiServer>,
    tasks: &Tasks,
) -> Result<PluginSystem> {
    let options = plugin_host::Options {
        cache: user_cache::usable_plugins().unwrap_or_else(|| layout.plugin_cache()),
        interpreters: user_cache::interpreters()
            .unwrap_or_else(|| layout.plugin_cache().join("interpreters")),
        modules: layout.plugin_modules(),
        kubeconfig: layout.kubeconfig(),
        policy_file: PolicyFile::default(),
        scheduler_file: PolicyFile::default(),
        history_bytes: None,
        cluster: Some(ClusterConfig {
            ca_certificate: pki.clients().ca(),
            cluster_cidr: orlop_simulated_nodes::CLUSTER_CIDR.to_owned(),
            reserved: String::new(),
        }),
        environment: Environment {
            kinds: vec![Kind::Admission],
            builtin_filter: Some(|_, kind| kind == Kind::Admission),
            ..Environment::default()
        },
        election: LeaderConfig::new("", "", NAME),
        schedules: false,
        controls: false,
    };
    plugin_host::create(options, api_server::plugin_clients(api.clone()), tasks)
}

/// Calls the plugins for the requests of one user, and keeps their warnings, which an in-process client does not get.
struct UserAdmission {
    plugins: Arc<dyn Admission>,
    warnings: Mutex<Vec<String>>,
}

impl UserAdmission {
    /// Returns the verdicts for the requests of other users.
    fn bypass(requests: &[AdmissionRequest]) -> Option<Vec<Verdict>> {
        let is_of_others = requests.iter().all(|request| request.user.name != NAME);
        is_of_others.then(|| vec![Verdict::allow(); requests.len()])
    }

    fn record(&self, verdicts: Vec<Verdict>) -> Vec<Verdict> {
        self.warnings.lock().extend(verdicts.iter().flat_map(|verdict| verdict.warnings.iter().cloned()));
        verdicts
    }
}

#[async_trait]
impl Admission for UserAdmission {
    fn handles(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
        self.plugins.handles(operation, gvr, subresource)
    }

    fn policy_version(&self) -> Option<PolicyVersion> {
        self.plugins.policy_version()
    }

    async fn catch_up(&self, version: PolicyVersion) {
        self.plugins.catch_up(version).await;
    }

    fn set_conversion(&self, conversion: Arc<dyn CustomConversion>) {
        self.plugins.set_conversion(conversion);
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        match Self::bypass(requests) {
            Some(verdicts) => verdicts,
            None => self.record(self.plugins.mutate(requests).await),
        }
    }

    async fn mutate_by_built_ins(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        match Self::bypass(requests) {
            Some(verdicts) => verdicts,
            None => self.record(self.plugins.mutate_by_built_ins(requests).await),
        }
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        match Self::bypass(requests) {
            Some(verdicts) => verdicts,
            None => self.record(self.plugins.validate(requests).await),
        }
    }
}
