//! `scheduling.k8s.io/v1`

mod priorityclasses;

pub use priorityclasses::system_classes;

use crate::row::Resource;

pub(crate) fn rows() -> Vec<Resource> {
    let strategy = priorityclasses::PriorityClasses;
    vec![
        Resource::new("scheduling.k8s.io", "priorityclasses", "PriorityClass", strategy)
            .cluster()
            .short(&["pc"]),
    ]
}
