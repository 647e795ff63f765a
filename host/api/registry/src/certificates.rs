//! `certificates.k8s.io/v1`

mod certificatesigningrequests;

use crate::row::{Resource, Subresource};
use certificatesigningrequests::{Approval, CertificateSigningRequests};

pub(crate) fn rows() -> Vec<Resource> {
    vec![
        Resource::new(
            "certificates.k8s.io",
            "certificatesigningrequests",
            "CertificateSigningRequest",
            CertificateSigningRequests,
        )
        .cluster()
        .short(&["csr"])
        .with([Subresource::part("approval", &Approval), Subresource::status()]),
    ]
}
