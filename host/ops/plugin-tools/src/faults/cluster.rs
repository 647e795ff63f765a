//! An API server in this process, with the objects of a scenario.

use super::injection::{Client, Host};
use super::journal::Journal;
use crate::golden::scenario::{ObjectId, Scenario, USER};
use crate::test_cluster::{ClusterError, TestCluster, cannot};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, DynamicApi, ListOptions, ObjectList};
use orlop_controller_manager::{ControllerManager, ManagerOptions};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub(super) struct Cluster(pub(super) TestCluster);

impl Cluster {
    pub(super) async fn list(&self, gvr: &Gvr) -> Result<ObjectList, ClusterError> {
        self.0.client.list(gvr, &ListOptions::default()).await.map_err(cannot(format!("list {gvr}")))
    }

    pub(super) async fn seed(&self, scenario: &Scenario, journal: &mut Journal) -> Result<(), ClusterError> {
        journal.written = scenario.store(&self.0).await?;
        for (id, object) in &scenario.objects {
            journal.note_secret(id, object);
        }
        Ok(())
    }

    /// Returns the objects of the scenario and of the controller that exist.
    pub(super) async fn read_written(
        &self,
        journal: &Mutex<Journal>,
    ) -> Result<BTreeMap<ObjectId, Arc<Object>>, ClusterError> {
        let ids: Vec<_> = journal.lock().written.keys().cloned().collect();
        let mut objects = BTreeMap::new();
        for id in ids {
            let api = DynamicApi::dynamic(&*self.0.client, &id.gvr, &id.namespace);
            if let Some(object) = api.get_opt(&id.name).await.map_err(cannot(format!("read {id}")))? {
                objects.insert(id, object);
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
                inner: self.0.client.clone(),
                host: host.clone(),
                has_steps,
                outdated: Mutex::new(outdated),
            })
        };
        let for_plugin = client(true, None);
        let for_host = client(false, outdated);
        let clients = move |user: &str| if user == USER { for_plugin.clone() } else { for_host.clone() };

        let manager = ControllerManager::new(Arc::new(clients), options);
        manager.apply(host.scenario.clone().spec(Arc::new(host)));

        let cancel = self.0.cancel.child_token();
        self.0.tasks.spawn(manager.run(cancel.clone()));
        cancel
    }
}
