//! Starts the cloud controllers on a master.

use super::master::Master;
use crate::cli::Component;
use anyhow::Result;
use orlop_apimachinery::UserInfo;

/// The cloud controllers take part in leader election once there is a cloud plugin.
pub(super) fn start(master: &Master<'_>) -> Result<()> {
    if !master.args.node.runs(Component::ControllerManager) {
        return Ok(());
    }
    let options = orlop_cloud::Options {
        client: master.api.loopback(UserInfo::master("system:cloud-controller-manager")),
        election: master.election.clone(),
        url: master.url.to_owned(),
        routed: (master.cluster.network == orlop_network::Mode::None)
            .then(|| master.cluster.cluster_cidr.ipv4.to_string()),
        tasks: master.tasks.tracker.clone(),
    };
    master.tasks.tracker.spawn(orlop_cloud::run(
        options,
        master.plugins.clouds(),
        master.tasks.cancel.clone(),
    ));
    Ok(())
}
