//! Starts the cloud controllers.

use super::control_plane::ControlPlane;
use orlop_apimachinery::UserInfo;
use orlop_client::LeaderConfig;

/// The cloud controllers take part in leader election once there is a cloud plugin.
pub(super) fn start(plane: &ControlPlane<'_>, election: LeaderConfig) {
    let options = orlop_cloud::Options {
        client: plane.api.loopback(UserInfo::master("system:cloud-controller-manager")),
        election,
        url: plane.url.to_owned(),
        routed: (plane.cluster.network == orlop_network::Mode::None)
            .then(|| plane.cluster.cluster_cidr.ipv4.to_string()),
        tasks: plane.tasks.tracker.clone(),
    };
    plane.tasks.track(orlop_cloud::run(options, plane.plugins.clouds(), plane.tasks.cancel.clone()));
}
