//! `authentication.k8s.io/v1`: identity reviews. Nothing is stored.

use crate::row::{Resource, Review};

pub(crate) fn rows() -> Vec<Resource> {
    let row = |resource, kind, review| Resource::review("authentication.k8s.io", resource, kind, review);
    vec![
        row("selfsubjectreviews", "SelfSubjectReview", Review::SelfSubject).cluster(),
        row("tokenreviews", "TokenReview", Review::Token).cluster(),
    ]
}
