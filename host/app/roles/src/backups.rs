//! Serves backups on a master, and takes scheduled backups while the master is the leader.

use super::master::Master;
use anyhow::Result;
use orlop_apimachinery::UserInfo;
use orlop_backup::{Exporter, MasterFiles, Plan};
use orlop_raft::Role;
use orlop_record::Record;
use std::sync::Arc;

pub(super) fn start(master: &Master<'_>, plan: Option<Plan>) -> Result<Arc<Exporter>> {
    let (layout, member) = (&master.node.layout, master.backend.member().cloned());
    let master_files = MasterFiles {
        master: master.node.name.clone(),
        pki: layout.pki(),
        cluster: master.cluster.encode()?,
        encryption: master.args.store.encryption_provider_config.clone(),
        // The copies are what is in effect while a file is missing or invalid.
        policies: master
            .args
            .policies
            .iter()
            .flat_map(|given| [given.clone(), layout.policy_copies()])
            .collect(),
        modules: layout.plugin_modules(),
        kubeconfig: layout.kubeconfig(),
    };
    let exporter = Arc::new(Exporter::new(member.clone(), master_files));
    if let Some((plan, member)) = plan.zip(member) {
        let status = member.status();
        let (source, api) = (exporter.clone(), master.api.loopback(UserInfo::master("system:backup")));
        master.tasks.spawn(async move {
            plan.run(&*source, &*api, || status.borrow().role == Role::Leader).await;
        });
    }
    Ok(exporter)
}
