//! `coordination.k8s.io/v1`

mod leases;

use crate::row::Resource;

pub(crate) fn rows() -> Vec<Resource> {
    vec![Resource::new("coordination.k8s.io", "leases", "Lease", leases::Leases)]
}
