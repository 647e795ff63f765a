//! A master's part in clouds.

use super::master::Master;
use crate::cli::Part;
use anyhow::Result;
use orlop_apimachinery::UserInfo;

/// Stands for election with the controllers, once there is a cloud plugin.
pub(super) fn of_master(master: &Master<'_>) -> Result<()> {
    if !master.args.node.runs(Part::ControllerManager) {
        return Ok(());
    }
    let options = orlop_cloud::Options {
        client: master.api.loopback(UserInfo::master("system:cloud-controller-manager")),
        election: master.election.clone(),
        url: master.url.to_owned(),
        routed: master
            .cluster
            .cluster_cidr
            .split(',')
            .next()
            .filter(|_| master.cluster.network == "none")
            .map(str::to_owned),
        tasks: master.tasks.tracker.clone(),
    };
    master.tasks.tracker.spawn(orlop_cloud::run(
        options,
        master.plugins.clouds(),
        master.tasks.cancel.clone(),
    ));
    Ok(())
}
