//! `authorization.k8s.io/v1`: access reviews. Nothing is stored.

use crate::row::{Resource, Review};

pub(crate) fn rows() -> Vec<Resource> {
    let row = |resource, kind, review| Resource::review("authorization.k8s.io", resource, kind, review);
    vec![
        row("localsubjectaccessreviews", "LocalSubjectAccessReview", Review::LocalSubjectAccess),
        row("selfsubjectaccessreviews", "SelfSubjectAccessReview", Review::SelfSubjectAccess).cluster(),
        row("selfsubjectrulesreviews", "SelfSubjectRulesReview", Review::SelfSubjectRules).cluster(),
        row("subjectaccessreviews", "SubjectAccessReview", Review::SubjectAccess).cluster(),
    ]
}
