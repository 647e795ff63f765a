//! `discovery.k8s.io/v1`

mod endpointslices;

use crate::row::Resource;

pub(crate) fn rows() -> Vec<Resource> {
    vec![Resource::new("discovery.k8s.io", "endpointslices", "EndpointSlice", endpointslices::EndpointSlices)]
}
