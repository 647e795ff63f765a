//! Keeps a master's keys up to date, renews its certificates and signs certificate requests.

use super::Tasks;
use super::control_plane::ControlPlane;
use super::store::StoreBackend;
use async_trait::async_trait;
use orlop_apimachinery::UserInfo;
use orlop_apiserver::ApiServer;
use orlop_join::signer;
use orlop_keys::{Keys, Members};
use orlop_pki::Pki;
use orlop_raft::RaftStore;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

/// The members of the built-in store; `None` with an external etcd.
struct StoreMembers(Option<Arc<RaftStore>>);

#[async_trait]
impl Members for StoreMembers {
    async fn names(&self) -> Option<Vec<String>> {
        Some(self.0.as_ref()?.members().await.into_iter().map(|member| member.name).collect())
    }
}

/// Maintains the keys of the master called `name`, and the admin kubeconfig.
pub(super) fn keep(
    pki: Pki,
    name: &str,
    kubeconfig: PathBuf,
    url: &str,
    backend: &StoreBackend,
    api: &ApiServer,
    tasks: &Tasks,
) -> Arc<Keys> {
    let signing = pki.signing();
    let sign = Box::new(move |signer, request: &str, usages: &[String], life| {
        signing.sign(signer, request, usages, life, SystemTime::now())
    });
    let client = api.loopback(UserInfo::master("system:certificate-signer"));
    tasks.track(signer::run(client.clone(), sign, tasks.cancel.clone()));

    let members = Box::new(StoreMembers(backend.member().cloned()));
    let keys = Keys::new(pki, backend.store(), client, members, name, (kubeconfig, url.to_owned()));
    tasks.track(keys.clone().run(tasks.cancel.clone()));
    keys
}

/// Notifies the controllers that publish the CA bundle to pods whenever it changes.
pub(super) fn publish(plane: &ControlPlane<'_>, pki: &Pki) {
    let (clients, tell) = (pki.clients(), plane.plugins.root_ca());
    let mut generations = clients.generation();
    plane.tasks.spawn(async move {
        while generations.changed().await.is_ok() {
            tell(clients.ca());
        }
    });
}
