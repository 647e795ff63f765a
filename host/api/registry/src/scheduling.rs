//! `scheduling.k8s.io`

mod podgroups;
mod priorityclasses;

pub use priorityclasses::system_classes;

use crate::row::{Resource, Subresource};
use orlop_apimachinery::Gvr;
use podgroups::PodGroups;

pub(crate) fn rows() -> Vec<Resource> {
    let strategy = priorityclasses::PriorityClasses;
    vec![
        Resource::new("scheduling.k8s.io", "priorityclasses", "PriorityClass", strategy)
            .cluster()
            .short(&["pc"]),
        pod_groups("v1alpha2", PodGroups::V1alpha2),
        Resource { converts: true, ..pod_groups("v1beta1", PodGroups::V1beta1) },
    ]
}

fn pod_groups(version: &'static str, strategy: PodGroups) -> Resource {
    Resource {
        gvr: Gvr::new("scheduling.k8s.io", version, "podgroups"),
        ..Resource::new("scheduling.k8s.io", "podgroups", "PodGroup", strategy)
    }
    .stored_at("scheduling.k8s.io/podgroups")
    .with([Subresource::status()])
}
