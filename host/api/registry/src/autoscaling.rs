//! `autoscaling/v2` and `autoscaling/v1`

mod horizontalpodautoscalers;
mod scales;

pub use scales::SCALE;

use crate::row::{Resource, Subresource};
use crate::strategy::Strategy;
use horizontalpodautoscalers::{Autoscalers, AutoscalersV1};
use orlop_apimachinery::Gvr;

pub(crate) fn rows() -> Vec<Resource> {
    const NAME: &str = "horizontalpodautoscalers";
    fn row(strategy: impl Strategy) -> Resource {
        Resource::new("autoscaling", NAME, "HorizontalPodAutoscaler", strategy)
            .short(&["hpa"])
            .in_all()
            .with([Subresource::status()])
    }
    vec![
        Resource { gvr: Gvr::new("autoscaling", "v2", NAME), ..row(Autoscalers) },
        Resource { converts: true, ..row(AutoscalersV1) },
    ]
}
