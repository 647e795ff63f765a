//! `apps/v1`

mod daemonsets;
mod deployments;
mod replicasets;
mod statefulsets;

use crate::row::{Resource, Subresource};

pub(crate) fn rows() -> Vec<Resource> {
    let (scale, status) = (|| Subresource::scale(false), Subresource::status);
    vec![
        Resource::new("apps", "controllerrevisions", "ControllerRevision", statefulsets::Revisions),
        Resource::new("apps", "daemonsets", "DaemonSet", daemonsets::DaemonSets)
            .short(&["ds"])
            .in_all()
            .with([status()]),
        Resource::new("apps", "deployments", "Deployment", deployments::Deployments)
            .short(&["deploy"])
            .in_all()
            .with([scale(), status()]),
        Resource::new("apps", "replicasets", "ReplicaSet", replicasets::ReplicaSets)
            .short(&["rs"])
            .in_all()
            .with([scale(), status()]),
        Resource::new("apps", "statefulsets", "StatefulSet", statefulsets::StatefulSets)
            .short(&["sts"])
            .in_all()
            .with([scale(), status()]),
    ]
}
