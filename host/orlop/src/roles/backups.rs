//! A master's part in backups: it gives them, and takes them where it has a schedule and leads.

use super::master::Master;
use anyhow::{Context, Result};
use orlop_apimachinery::UserInfo;
use orlop_backup::{Belongings, Giver, Plan};
use orlop_raft::Role;
use orlop_record::Record;
use std::sync::Arc;

pub(super) fn of_master(master: &Master<'_>, plan: Option<Plan>) -> Result<Arc<Giver>> {
    let (layout, member) = (&master.node.layout, master.keeper.member().cloned());
    let belongings = Belongings {
        master: master.node.name.clone(),
        pki: layout.pki(),
        cluster: master.cluster.encode()?,
        encryption: master.args.store.encryption_provider_config.clone(),
        policies: master.args.policies.clone(),
        modules: layout.plugin_modules(),
    };
    let giver = Arc::new(Giver::new(member.clone(), belongings));
    if let Some(plan) = plan {
        let status = member
            .context("--backup-to is not supported beside an etcd; back that up, and DATA_DIR/pki")?
            .status();
        let (source, api) = (giver.clone(), master.api.loopback(UserInfo::master("system:backup")));
        master.tasks.tracker.spawn(master.tasks.cancel.clone().run_until_cancelled_owned(async move {
            plan.run(&*source, &*api, || status.borrow().role == Role::Leader).await;
        }));
    }
    Ok(giver)
}
