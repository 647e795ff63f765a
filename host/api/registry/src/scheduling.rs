//! `scheduling.k8s.io`

mod podgroups;
mod priorityclasses;

pub use priorityclasses::system_classes;

use crate::row::{Resource, Subresource};
use orlop_apimachinery::Gvr;

pub(crate) fn rows() -> Vec<Resource> {
    let strategy = priorityclasses::PriorityClasses;
    vec![
        Resource::new("scheduling.k8s.io", "priorityclasses", "PriorityClass", strategy)
            .cluster()
            .short(&["pc"]),
        Resource {
            gvr: Gvr::new("scheduling.k8s.io", "v1alpha2", "podgroups"),
            ..Resource::new("scheduling.k8s.io", "podgroups", "PodGroup", podgroups::PodGroups)
        }
        .stored_at("scheduling.k8s.io/podgroups")
        .with([Subresource::status()]),
    ]
}
